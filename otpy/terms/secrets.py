"""Keeps passwords and tokens out of the messages that otpy writes, and trims what users paste.

``redacted`` recognizes a secret by its place: in the user part of a URL, or behind a name such as
``password``. Nobody needs to call it for an ordinary error or report, because these do:

- ``shown``, ``text_of`` and ``traceback_of``, with which reports and inspection print values;
- otpy's loggers, for their arguments and exceptions;
- ``BadArgument`` and ``StoreError``, for their messages.

A mistyped address may have its password anywhere, and a library may quote any piece of it. So an
error shows an option that holds an address with ``shown_address``, and passes a library's text
through ``without``. It is raised outside the ``except`` block, so that it does not keep the
library's exception as its context. An option that is nothing but a secret is never shown.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import chain, pairwise, repeat
from types import FunctionType, MethodType
from urllib.parse import unquote

HIDDEN = "***"
HIDDEN_STATE = "<hidden>"  # it replaces the state and the argument of a class with ``hide_state``
BYTE_ORDER_MARK = "\ufeff"
LONGEST_SECRET = 4096  # characters; the limit keeps the time of a search linear
SHORTEST_PIECE = 3  # characters of a piece of a secret that ``without`` looks for

# A string without any of these has no secret, which is found out ten times as fast.
_HINTS = (
    *(":/", "postgres", "pass", "pwd", "secret", "token", "cookie", "api", "access", "bearer"),
    *("authorization", "private", "user", "ledger", "url", "uri", "dsn", "conninfo", "direct"),
    *("endpoint", "address", "server", "netloc", "failing row"),
)
# The patterns are compiled on first use, by ``re``, because many programs never need them.
_ANYWHERE = r"(?:password|secret|private[_. -]?key)"  # the other words count only at a name's end
_PASSWORD = rf"(?:{_ANYWHERE}[\w-]{{0,40}}+|passwd|passphrase|pwd)"
_SECRET = rf"(?:{_PASSWORD}|token|cookie|(?:api|access)[_-]?key|authorization)"
_NAMED = rf"""{_ANYWHERE}(?:[^'"\n]{{0,40}}+['"]: |[\w-]{{0,40}}+=)"""
_ADDRESS = r"(?:ledger|url|uri|dsn|conninfo|direct|endpoints?|address|server|netloc)"
_QUOTED = r"""(?P<quote>['"])(?P<text>(?:\\.|(?!(?P=quote))[^\\\n])*)(?P=quote)"""
_KEY = r"""(?:['"]?[\w-]++(?:['"]: ?|=)|b?['"][\w\[\]./ -]{1,80}+['"]: ?)"""
_LITERAL = rf"""(?<![\w'"\\-])(?P<name>{_KEY})?(?P<bytes>b?){_QUOTED}"""
_SCHEME = r"(?:://|(?<=postgres)[:/]{1,4}|(?<=postgresql)[:/]{1,4}|(?<=http):/|(?<=https):/)"
_NEEDS_NO_USER = r"(?:https?|rediss?|valkeys?|sentinels?)://"  # a secret may stand in its place
_USER = r"[^\s:/\[]{0,256}+"
# A look-ahead is tried at each character of a secret, so it reads only a few.
_END = r"""[)'",]{0,8}+(?:\s|$)"""
_NEXT_KEY = r"[a-z_]{1,64}+\s{0,8}+=[^=\s]"
_IN_PROSE = (
    rf"(?i)(?P<kept>{_SCHEME}{_USER}:)(?!//)(?:(?!://)\S){{1,{LONGEST_SECRET}}}(?=@)",
    rf"(?i)(?P<kept>{_NEEDS_NO_USER})[^\s:/@]{{1,{LONGEST_SECRET}}}+(?=@)",
    rf"""(?i)(?P<kept>[?&][\w-]{{0,40}}{_SECRET}=)[^\s&'"]+""",
    rf"""(?i)(?P<kept>{_PASSWORD}=)(?!\.\.\.|\*\*\*|None\b|b?['"])[^\s)]\S*?(?={_END})""",
    r"(?P<kept>PRIVATE KEY-----)(?:\\[rn]|[\w\s+/=:,]|-(?!----))+",
    rf"(?i)(?P<kept>(?<!\S)--[a-z_-]{{0,20}}{_SECRET}[= ])[^\s;]+",
    # PostgreSQL quotes the whole row that violates a constraint.
    r"(?s)(?P<kept>Failing row contains )\(.*?(?:\)(?=\.(?:[\s'\"\\.]|$))|$)",
    r"(?P<kept>\bBearer )[\w.~+/=-]{8,}",
)
# In a string that is one value, a secret may contain blanks and quotes.
_KEYWORD = (
    rf"(?is)(?P<kept>(?:^|[\s;]){_PASSWORD}\s*=\s*)(?!\.\.\.)"
    rf"(?:'(?:\\.|[^\\'])*'(?!\S)|.+?(?=[\s;]{{1,8}}+{_NEXT_KEY}|$))"
)
_BEGINS_AS_URL = rf"(?i)(?:\W|\\\w+?)*?[\w+.-]{{1,40}}?{_SCHEME}{_USER}:(?!\d+(?:[:/,?\s]|$))"
_IN_ADDRESS = (
    rf"(?is)(?P<kept>^[^:@]*?{_SCHEME}[^:/\[]*:|^[^:@]*:(?!//)).+(?=@)",
    rf"(?is)(?P<kept>^(?!\W*postgres)[^:@]*?{_SCHEME}|^)[^:/]+(?=@)",
    rf"(?is)(?P<kept>^\W*{_NEEDS_NO_USER})(?:[^:/]*+/.*|[^:]+)(?=@)",
    rf"(?is)(?P<kept>{_SCHEME}[^:/@\[]*:)(?!\d*(?:[/,?]|\s*$))[^@]+$",  # the host is missing
    rf"(?is)(?P<kept>(?:{_SECRET}|[?&]pass)\s*=\s*).+?(?=(?:&|\s{{1,8}}+){_NEXT_KEY}|$)",
)


def trimmed(text: str) -> str:
    """Return a string without the blanks, line ends and byte-order mark around it."""
    return text.strip().removeprefix(BYTE_ORDER_MARK).strip()


def is_secret_name(name: str) -> bool:
    """Return whether a key or field with this name holds a secret, as ``db_password`` does."""
    return re.search(rf"{_ANYWHERE}|{_SECRET}$", name.lower()) is not None


def is_secret(name: object, value: object) -> bool:
    """Return whether the value of a key or field must be hidden as a whole.

    Under a name such as ``token`` only a string is, because a fencing token is a number.
    """
    if type(name) is bytes:
        name = name[:LONGEST_SECRET].decode("latin-1")
    if type(name) is not str or value is None or type(value) is bool:
        return False
    if type(value) is str or type(value) is bytes:
        return bool(value) and is_secret_name(name)
    return re.search(_ANYWHERE, name.lower()) is not None


def without_secret_arguments(function: object, args: Sequence[object]) -> list[object]:
    """Return positional arguments with ``***`` for those whose parameter is named like a secret."""
    bound = 0
    if type(function) is MethodType:
        function, bound = function.__func__, 1
    if type(function) is not FunctionType:
        return list(args)
    code = function.__code__
    required = code.co_argcount - len(function.__defaults__ or ())
    # Missing arguments are supplied by the caller and come first, as an agent's state does.
    names = code.co_varnames[max(bound, required - len(args)) : code.co_argcount]
    pairs = zip(chain(names, repeat(None)), args, strict=False)
    return [HIDDEN if is_secret(name, arg) else arg for name, arg in pairs]


def may_name_secret(text: str) -> bool:
    """Return whether a ``repr`` may have a secret key or field that ``redacted`` would miss."""
    return re.search(rf"""{_ANYWHERE}|{_SECRET}['"]: """, text.lower()) is not None


def up_to_nested_secret(text: str) -> str:
    """Return an unknown kind of ``repr`` up to its first secret that is a list or the like."""
    return re.sub(rf"(?is)({_NAMED})[\w.]{{0,80}}+[\[({{].*", rf"\1{HIDDEN}", text)


def redacted(text: str) -> str:
    """Return any text, such as a message or a ``repr``, with ``***`` in place of its secrets."""
    lower = text.lower()
    if not any(hint in lower for hint in _HINTS):
        return text
    if "'" in text or '"' in text:
        text = re.sub(_LITERAL, _redacted_literal, text)
    return _hidden(text, _IN_PROSE)


def redacted_error(text: str, secrets: Iterable[str]) -> str:
    """Hide the given ``secrets``, and values such as ``token=x``, in the text of a user's error.

    ``redacted`` alone leaves ``token=x`` visible, because in otpy's own messages a token is just
    the number of a leader's term.
    """
    for secret in secrets:
        text = text.replace(secret, HIDDEN)
    return _hidden(redacted(text), (rf"""(?i)(?P<kept>{_SECRET}=)(?!b?['"])[^\s&,)'"]+""",))


def redacted_value(text: str) -> str:
    """Return a str that a program holds, which may be an address as a whole, without secrets."""
    if re.match(_BEGINS_AS_URL, text[:LONGEST_SECRET]):
        return redacted_address(text)
    if '":' in text or "':" in text:  # it may be JSON, or the repr of a dict
        text = re.sub(_LITERAL, _redacted_literal, text)
    return _hidden(text, (_KEYWORD, *_IN_PROSE))


def redacted_words(words: Sequence[str]) -> list[str]:
    """Return the words of a command line without secrets, such as that in ``--password x``."""
    found: list[str] = []
    for before, word in pairwise(["", *words]):
        name, equals, value = word.partition("=")
        if re.fullmatch(r"-[\w-]+", before) and is_secret_name(before):
            found.append(HIDDEN)
        elif equals and re.fullmatch(r"[\w.-]+", name):
            found.append(f"{name}={HIDDEN if is_secret_name(name) else redacted_value(value)}")
        else:
            found.append(redacted_error(redacted_value(word), ()))
    return found


def redacted_address(address: str) -> str:
    """Return a URL or a connection string, even a mistyped one, without what may be a secret."""
    return _hidden(address, (_KEYWORD, *_IN_ADDRESS))


def without(text: str, address: str) -> str:
    """Return a library's message about an address without any piece of the address's secrets."""
    found = {address[start:end] for start, end in _spans(address, (_KEYWORD, *_IN_ADDRESS))}
    found |= set(map(unquote, found))
    pieces = {piece for secret in found for piece in re.split(r"""[\s/:@?&=,#'"\\]+""", secret)}
    for piece in sorted(found | pieces, key=len, reverse=True):
        if len(piece) >= SHORTEST_PIECE:
            text = re.sub(rf"(?<![^\W_]){re.escape(piece)}(?![^\W_])", HIDDEN, text)
    return redacted(text)


def without_any(text: str, words: Iterable[str]) -> str:
    """Return a message about the words of a command line without the secrets in any of them."""
    for word in words:
        value = word.partition("=")[2] if word.startswith("--") else word
        if redacted_value(value) != value:
            text = without(text, value)
    return redacted(text)


def _spans(text: str, patterns: tuple[str, ...]) -> list[tuple[int, int]]:
    """Return where each pattern finds secrets, in order. They may overlap."""
    found = (one for pattern in patterns for one in re.finditer(pattern, text))
    return sorted((one.end("kept"), one.end()) for one in found)


def _hidden(text: str, patterns: tuple[str, ...]) -> str:
    parts: list[str] = []
    done = 0
    for start, end in _spans(text, patterns):
        if start > done or not parts:
            parts += (text[done:start], HIDDEN)
        done = max(done, end)
    return "".join(parts) + text[done:]


def _redacted_literal(found: re.Match[str]) -> str:
    name, quote, text = found["name"] or "", found["quote"], found["text"]
    word = name.strip("'\":= ").lower()
    if text and is_secret_name(word):
        text = HIDDEN
    elif re.search(rf"{_ADDRESS}$", word) and not re.fullmatch(r"[\w.-]+@[\w.:\[\]-]+", text):
        text = redacted_address(text)  # the exception is the name of a node
    elif word == "user" and ":" in text:
        text = f"{text.partition(':')[0]}:{HIDDEN}"
    else:
        text = redacted_value(text)
    return f"{name}{found['bytes']}{quote}{text}{quote}"
