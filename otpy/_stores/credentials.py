"""Tokens, passwords and TLS files of a store, which may be replaced while the program runs."""

import os
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

from otpy.terms.errors import BadArgument, StoreError
from otpy.terms.secrets import HIDDEN, trimmed
from otpy.terms.texts import shown, text_of, type_name

File: TypeAlias = str | os.PathLike[str]
Secret: TypeAlias = str | os.PathLike[str] | Callable[[], str]  # itself, its file or its source

MAX_AGE = 50.0  # seconds after which a secret is taken from its file or function again
EXPECTED = "expected a str of one line, not empty, the Path of a file, or a function"
GO_FLAGS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


def variable(name: str) -> str | None:
    return trimmed(os.environ.get(name, "")) or None


def flag_variable(name: str) -> bool | None:
    value = variable(name)
    if value is not None and value.lower() not in GO_FLAGS:
        raise BadArgument(f"{name}={shown(value)}: expected true or false")
    return None if value is None else GO_FLAGS[value.lower()]


def checked_secret(store: str, option: str, given: object) -> Secret | None:
    """Return the option for a token, trimmed. Raises ``BadArgument``, which does not show it."""
    if isinstance(given, str):
        if _is_one_line(trimmed(given)):
            return trimmed(given)
    elif given is None or isinstance(given, os.PathLike) or callable(given):
        secret: Secret | None = given  # pyright: ignore[reportAssignmentType, reportUnknownVariableType]
        return secret
    raise BadArgument(f"{store}({option}=...): {EXPECTED}")


def checked_file(store: str, option: str, given: object) -> str | None:
    """Return the option for a file as a str. Raises ``BadArgument`` if it is no path."""
    if given is None:
        return None
    path: object = os.fspath(given) if isinstance(given, os.PathLike) else given  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]
    if not isinstance(path, str):
        raise BadArgument(f"{store}({option}=<{type_name(path)}>): expected the path of a file")
    return path if os.path.exists(path) else os.path.expanduser(trimmed(path))


class Credential:
    def __init__(self, what: str, given: Secret | None, now: Callable[[], float]) -> None:
        self._what, self._given, self._now = what, given, now
        self._value: str | None = given if isinstance(given, str) else None
        self._read = float("-inf")

    def get(self) -> str | None:
        """Return the value, or None if none was given. Raises ``StoreError``."""
        given = self._given
        if given is None or isinstance(given, str) or self._now() - self._read <= MAX_AGE:
            return self._value
        try:
            self._value, self._read = self._fetch(given), self._now()
        except StoreError:
            if self._value is None:
                raise
            # Its source may be in the middle of a change, and the old value may still be good.
        return self._value

    def forget(self) -> bool:
        """Drop a value that the server has refused; return False if there can be no other one."""
        if self._given is None or isinstance(self._given, str):
            return False
        self._value, self._read = None, float("-inf")
        return True

    def hidden_in(self, text: str) -> str:
        """Return the text of a server, which may quote what it was sent, without the value."""
        return text.replace(self._value, HIDDEN) if self._value else text

    def _fetch(self, source: os.PathLike[str] | Callable[[], str]) -> str:
        value: object
        try:
            if isinstance(source, os.PathLike):
                value = Path(source).expanduser().read_bytes().decode(errors="replace")  # pyright: ignore[reportUnknownArgumentType]
            else:
                value = source()
        except Exception as error:  # noqa: BLE001 - the function is user code
            why = f"{type_name(error)}: {text_of(error)}"
        else:
            if isinstance(value, str) and _is_one_line(trimmed(value)):
                return trimmed(value)
            why = "expected a text of one line, not empty"
        raise StoreError(f"the {self._what} cannot be read: {why}")


def _is_one_line(text: str) -> bool:
    return bool(text) and text.isprintable() and "\ufffd" not in text


class TlsFiles:
    """The TLS settings for some files, as these are now. The user knows them by ``names``.

    ``folder`` has further authorities, under the names that ``openssl rehash`` gives them.
    """

    def __init__(
        self,
        ca: File | None,
        cert: File | None,
        key: File | None,
        names: tuple[str, str, str] = ("ca", "cert", "key"),
        folder: str | None = None,
    ) -> None:
        self._files, self._names, self._folder = (ca, cert, key), names, folder
        self.is_given = bool(ca or cert or key or folder)
        self._versions: list[tuple[int, ...]] | None = None
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Return the settings, new ones if a file has changed. Raises ``BadArgument`` at first."""
        versions = [_version(file) for file in self._files if file is not None]
        if self._context is None or versions != self._versions:
            try:
                self._context = self._load()
            except BadArgument:
                if self._context is None:
                    raise
                # They are being replaced just now; the old ones may still be good.
            else:
                self._versions = versions
        return self._context

    def _load(self) -> ssl.SSLContext:
        (ca, cert, key), names = self._files, self._names
        for name, path in zip(names, self._files, strict=True):
            if path is not None and not os.path.isfile(path):
                raise BadArgument(f"{name}={shown(path)}: there is no such file")
        if key is not None and cert is None:
            raise BadArgument(f"{names[2]}= without {names[1]}=: expected its certificate")
        try:
            context = ssl.create_default_context(cafile=ca, capath=self._folder)
            if ca or self._folder:
                # Python refuses an authority without optional extensions, though etcdctl and
                # kubectl accept it. Chain and host are verified anyway.
                context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            if cert is not None:
                context.load_cert_chain(cert, key, password="")  # else OpenSSL would ask for one
        except OSError as error:
            files = ", ".join(f"{n}={f!r}" for n, f in zip(names, self._files, strict=True) if f)
            raise BadArgument(
                f"TLS files {files}: {error}; expected PEM files, and a key without a password"
            ) from None
        return context


def _version(file: File) -> tuple[int, ...]:
    try:
        found = os.stat(file)
    except OSError, ValueError:
        return ()
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
