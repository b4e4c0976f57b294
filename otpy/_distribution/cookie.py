"""The shared secret of a cluster, and the key pair made from it.

Rules. A key is derived from the exact text that a node was given, so that nodes of different
releases agree on it. Strings can differ and still mean the same cookie: one may end with a newline,
begin with a byte-order mark, or use another Unicode normalization. A node that is refused with
its own key therefore tries the keys of the other ``spellings``.
"""

import codecs
import hashlib
import secrets
import unicodedata
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

from otpy._distribution._machines.dialing import parsed_address
from otpy._runtime.arguments import typed_path
from otpy._system.files import DISK_ERRORS, make_folder, when_free, write_new
from otpy._system.users import is_open_to_others
from otpy.terms.errors import BadArgument, NodeError, WeakCookie
from otpy.terms.secrets import trimmed

COOKIE_VARIABLES = ("OTPY_COOKIE", "OTPY_COOKIE_FILE")
MIN_LENGTH = 20  # characters
TEST_PREFIX = "otpy-test-"  # begins the cookies that otpy makes for tests
MARK = "\ufeff"  # the byte-order mark that editors put before a text
_CURVE, _GOSSIP, _ROWS = b"otpy curve key 1", b"otpy gossip key 1", b"otpy nodes key 1"
GIVE_COOKIE = "give cookie=, or set OTPY_COOKIE for a web worker"
MAKE_COOKIE = 'python -c "import secrets; print(secrets.token_hex(32))"'
OR_REMOVE = "or remove it: a new one is made, which nodes with the old cookie refuse"


def cookie_for_test() -> str:
    return TEST_PREFIX + secrets.token_hex(32)


def secret_key(cookie: str) -> bytes:
    """The 32 bytes of the CURVE secret key that is derived from a cookie."""
    return _key(cookie, _CURVE)


def gossip_key(cookie: str) -> bytes:
    """The 32 bytes of the key that signs gossip datagrams. It differs from ``secret_key``."""
    return _key(cookie, _GOSSIP)


def signing_key(cookie: str) -> bytes:
    """Return the 32-byte key that signs the rows of ``otpy_nodes``.

    All spellings of a cookie give the same key.
    """
    return _key(plain(cookie), _ROWS)


@lru_cache(maxsize=16)  # the derivation is deliberately slow, and dominates a node's start
def _key(cookie: str, salt: bytes) -> bytes:
    return hashlib.scrypt(cookie.encode(), salt=salt, n=2**14, r=8, p=1, dklen=32)


def plain(cookie: str) -> str:
    """The cookie without surrounding blanks and byte-order mark, in Unicode's NFC form."""
    return unicodedata.normalize("NFC", trimmed(cookie))


def spellings(cookie: str) -> list[str]:
    """The strings that other nodes may have been given for the same cookie, ``cookie`` first."""
    text = plain(cookie)
    decomposed = unicodedata.normalize("NFD", text)
    others = [text, text + "\n", text + "\r\n", MARK + text, decomposed, decomposed + "\n"]
    return list(dict.fromkeys([cookie, *others]))


def check_cookie(cookie: object) -> None:
    """Raise ``BadArgument`` unless it can be a cookie. The error never contains the secret."""
    if not isinstance(cookie, str):
        raise BadArgument(f"the cookie is of type {type(cookie).__name__}; expected a str")
    if not plain(cookie):
        raise BadArgument("the cookie is empty; expected a str that is not empty")
    if any("\ud800" <= character <= "\udfff" for character in cookie):
        raise BadArgument("the cookie is not valid Unicode; expected a str of characters")


def check_strength(cookie: str, host: str) -> None:
    """Raise ``WeakCookie`` if a short cookie would protect more than loopback."""
    address = parsed_address(host)
    is_local = host == "localhost" if address is None else address.is_loopback
    if len(cookie) < MIN_LENGTH and not is_local:
        raise WeakCookie(
            f"the cookie has {len(cookie)} characters and the node would listen on {host}; "
            f"beyond loopback it needs at least {MIN_LENGTH}. Make one with: {MAKE_COOKIE}"
        )


def stored_cookie(path: Path | None = None) -> str:
    """The user's cookie from ``~/.otpy/cookie``, as the exact text from which keys are derived.

    A missing file is created with mode 0600. Raises ``NodeError`` for a file that cannot be used,
    and if there is no home directory.
    """
    path = path or _home() / ".otpy" / "cookie"
    try:
        data = _stored(path)
    except OSError as error:
        raise NodeError(f"{path} cannot be used ({error.strerror}); {GIVE_COOKIE}") from error
    return _text(path, data)


def cookie_of(environment: Mapping[str, str]) -> str | None:
    """Return the cookie of the environment, None if it has none. Raises ``BadArgument``."""
    source = next((name for name in COOKIE_VARIABLES if name in environment), None)
    if source is None:
        return None
    given = environment[source]
    try:
        if source == "OTPY_COOKIE_FILE":
            path = typed_path(given)  # such as a mounted secret, whose owner decides who reads it
            return plain(_text(path, path.read_bytes()))
        check_cookie(given)
        return given
    except OSError as error:
        raise BadArgument(f"{source}={trimmed(given)}: {error.strerror}") from None
    except (BadArgument, NodeError, ValueError) as error:
        raise BadArgument(f"{source}: {error}") from None


def _text(path: Path, data: bytes) -> str:
    wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if wide else "utf-8").strip()
    except UnicodeDecodeError:
        raise NodeError(f"{path} is not UTF-8 text; save it so, {OR_REMOVE}") from None
    if not plain(text):
        raise NodeError(f"{path} is empty; write a cookie into it, {OR_REMOVE}")
    return text


def _home() -> Path:
    try:
        return Path.home()
    except RuntimeError:
        raise NodeError(
            f"there is no home directory in which the user's cookie could be; {GIVE_COOKIE}"
        ) from None


def _stored(path: Path) -> bytes:
    """The bytes of the cookie's file, which is created if it is missing. Raises ``OSError``."""
    make_folder(path.parent)
    if path.is_dir():
        raise NodeError(f"{path} is a directory; expected a file with the cookie")
    if not path.exists():
        try:
            write_new(path, secrets.token_hex(32).encode())
        except OSError as error:
            # Another node may have been faster. Or the drive cannot sync the folder, in which case
            # a power cut leaves no cookie at worst, and the next start creates one.
            if error.errno in DISK_ERRORS or not path.exists():
                raise
    if is_open_to_others(path):
        raise NodeError(f"{path} can be read by others; chmod 600 it")
    return when_free(path.read_bytes)
