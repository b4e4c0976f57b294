"""The forms of a store's address: a str, SQLAlchemy's URL object, or a function that returns one.

A function is called for each connection, on a thread of its own because it takes no deadline. The
connections of a node share a call that is under way, so one that hangs costs few threads.
"""

import os
import re
import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import PurePath
from typing import Any, Protocol, TypeAlias, TypeGuard
from urllib.parse import quote, unquote, urlencode, urlsplit

from otpy._runtime.logger import logger
from otpy._stores.function_keys import function_key as function_key
from otpy._stores.host_options import HOST, listed_hosts
from otpy._stores.owner import shared_state
from otpy._system import clocks
from otpy.terms._doubling import Doubling
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown_address, text_of, type_name

# Seconds to wait before calling the user's address function again while an earlier call hangs. The
# wait doubles each time, up to a minute.
WAITS = Doubling(5.0, 60.0)
SOURCE = "the function that gives the store's address"


class UrlObject(Protocol):
    def render_as_string(self) -> str: ...


Url: TypeAlias = str | UrlObject | Callable[[], str | UrlObject]


def plain_url(url: Any) -> Any:
    """Return SQLAlchemy's URL object as a str, and any other value as it is.

    Raises ``BadArgument`` for an engine, whose URL alone may be weaker than its settings.
    """
    if hasattr(url, "dialect") and hasattr(url, "url"):
        raise BadArgument(
            f"<{type_name(url)}>: expected a URL, such as engine.url. otpy cannot see the engine's "
            "connect_args, so write any settings for TLS into that URL"
        )
    if not hasattr(url, "render_as_string"):
        return url
    # That method would write a blank in an option as "+", and may leave the database unquoted.
    parts = url.username, url.password, url.host, url.database
    user, password, host, database = (quote(str(part or ""), safe=",") for part in parts)
    options = {name: ",".join(values) for name, values in url.normalized_query.items()}
    hosts = f"{host}:{url.port}" if url.port else host
    # libpq understands a host's port only before the path, where the hosts also keep their order.
    listed = options.get("host", "")
    if ":" in listed and all(map(HOST.fullmatch, listed_hosts([listed]))):
        hosts = quote(options.pop("host"), safe=":,[]")
    login = f"{user}:{password}@" if user or password else ""
    return f"{url.drivername}://{login}{hosts}/{database}?{urlencode(options, quote_via=quote)}"


def unquoted(setting: object) -> str:
    """Return a setting without what a file leaves around it: blanks, a byte-order mark, quotes.

    The result is empty for anything but a str.
    """
    text = trimmed(setting) if isinstance(setting, str) else ""
    return text[1:-1].strip() if len(text) > 1 and text[0] == text[-1] in "'\"" else text


def sqlite_path(url: object) -> str | None:
    """Return the file that a ``Path`` or a URL of SQLite names, and None for any other value."""
    if isinstance(url, PurePath):
        return os.path.expanduser(url)
    found = re.match(r"(?is)sqlite(?:\+\w*)?://(/.*)", unquoted(url))
    path = found and unquote(urlsplit(f"sqlite://{found[1]}").path[1:])
    if found and re.search(r"[\t\n\r]", found[1]):  # as from the Windows path "data\test.db"
        text = "the tab or line break in %r is ignored, so the file is %r; write / in paths"
        logger("otpy.node").warning(text, found[1].partition("?")[0], path)
    return os.path.expanduser(path) if path else None


def shown_unknown(url: object) -> str:
    """Return an address of no known kind for a message. Any part of it may be a password."""
    scheme, _, rest = unquoted(url).partition("://")
    return shown_address(f"{scheme}://..." if "@" in rest else url)


def is_function(url: object) -> TypeGuard[Callable[[], Any]]:
    """Return whether a value stands for the address that it returns."""
    return callable(url) and not isinstance(url, type)


def url_key(url: Url | None) -> Hashable:
    """Return what is equal for two URLs that may share a connection."""
    return function_key(url) if is_function(url) else plain_url(url)


class _Call(Future[Any]):
    def __init__(self, function: Callable[[], object], wait: float) -> None:
        super().__init__()
        self.function, self.wait, self.expires = function, wait, clocks.monotonic() + wait
        threading.Thread(target=self._run, name="otpy-address", daemon=True).start()

    def _run(self) -> None:
        try:
            self.set_result(plain_url(self.function()))
        except BaseException as error:  # noqa: BLE001 - the function is user code
            self.set_exception(error)


class _Calls(dict[object, _Call]):
    """The calls of one node whose results nobody has taken yet."""


@dataclass(frozen=True, repr=False)
class Changing[A]:
    """An address that a function gives. ``parse`` raises ``BadArgument`` for a bad one."""

    function: Callable[[], object]
    parse: Callable[[Any], A]

    def read(self, until: float) -> A:
        """Return the present address. Raises ``StoreError``, or ``StoreRefused`` if it is bad."""
        calls = shared_state(_Calls)
        key = function_key(self.function)
        call = calls.get(key)
        if call is None or clocks.monotonic() > call.expires:
            wait = WAITS.first if call is None else WAITS.after(call.wait)
            call = calls[key] = _Call(self.function, wait)
        try:
            error = call.exception(min(until - clocks.monotonic(), WAITS.longest))
        except TimeoutError:
            raise StoreError(f"{SOURCE} has not returned in time") from None
        calls.pop(key, None)
        if isinstance(error, StoreRefused):
            raise StoreRefused(str(error))
        if error is not None:
            raise StoreError(f"{SOURCE} raised {type_name(error)}: {text_of(error)}")
        found = call.result()
        if isinstance(found, str) and not found.strip():  # libpq would take its default database
            raise StoreError(f"{SOURCE} returned an empty str")
        try:
            return self.parse(found)
        except BadArgument as bad:
            raise StoreRefused(f"{SOURCE} returned a bad one: {bad}") from None


def checked_address[A](url: object, parse: Callable[[Any], A]) -> A | Changing[A]:
    """Return what a ``Dialer`` takes. This calls no function. Raises ``BadArgument``."""
    return Changing(url, parse) if is_function(url) else parse(plain_url(url))
