"""The token check of ``otpy observer``: only a visitor who has the printed link gets in.

The link has a random token. The first request with it gets a cookie, and is redirected to the same
address without the token. A request without either is answered 401, also on loopback, where
programs of other users run. A request for a foreign host is answered 403, because another site may
have pointed its own name at this server. A request that a foreign page has made gets 403 too.

The cookie is a date, signed with the cluster's own cookie. So an open page goes on when the
observer was started again, with a new token.
"""

import getpass
import hmac
import ipaddress
import secrets
import socket
from collections.abc import Iterable
from html import escape
from urllib.parse import urlencode

from starlette.datastructures import URL
from starlette.requests import Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from otpy._system import clocks
from otpy._system.users import user_id
from otpy.observer._headers import SAFE

VALID_TIME = 30 * 86400  # seconds for which a browser may come back
LOOPBACK = ("localhost", "127.0.0.1", "::1")


class TokenCheck:
    """An ASGI application that lets only those with the token through to another one."""

    def __init__(
        self, app: ASGIApp, secret: str, host: str, port: int, names: Iterable[str] = ()
    ) -> None:
        self.app = app
        self.token = secrets.token_urlsafe(24)
        self.key = hmac.digest(secret.encode(), b"otpy observer", "sha256")
        self.cookie = f"otpy_observer_{port}"  # cookies are shared by all ports of a host
        self.hosts = {*LOOPBACK, *(name.lower() for name in names)}
        self.any_address = not is_loopback(host)
        if self.any_address:
            self.hosts |= {host.lower(), socket.gethostname().lower(), socket.getfqdn().lower()}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self.app(scope, receive, send)
        elif scope["type"] == "http":
            answer = self._refusal(Request(scope)) or self.app
            client = scope.get("client") or ("unknown",)
            await answer({**scope, "user": f"{owner()} at {client[0]}"}, receive, send)

    def _refusal(self, request: Request) -> Response | None:
        """Return the answer to a request that gets no page; None if it may pass."""
        if is_foreign(request) or not self._is_own(request):
            return PlainTextResponse("This host or origin is not the observer's.\n", 403, SAFE)
        given = request.query_params.get("token")
        if given is not None and hmac.compare_digest(given.encode(), self.token.encode()):
            return self._welcome(request)
        if self._knows(request.cookies.get(self.cookie, "")):
            return None
        return self._stop(request)

    def _is_own(self, request: Request) -> bool:
        """Return whether the host of a request is this server. Nobody can forge an address."""
        try:
            host = (request.url.hostname or "").lower()
        except ValueError:
            return False
        return host in self.hosts or (self.any_address and is_address(host))

    def _signed(self, until: str) -> str:
        return f"{until}.{hmac.digest(self.key, until.encode(), 'sha256').hex()}"

    def _knows(self, cookie: str) -> bool:
        until = cookie.partition(".")[0]
        if not hmac.compare_digest(cookie.encode(), self._signed(until).encode()):
            return False
        return int(until) > clocks.unix_time()

    def _welcome(self, request: Request) -> Response:
        query = [(key, one) for key, one in request.query_params.multi_items() if key != "token"]
        where = request.url.path.rpartition("/")[2] or "."
        answer = RedirectResponse(f"{where}?{urlencode(query)}" if query else where, 303, SAFE)
        answer.set_cookie(
            *(self.cookie, self._signed(str(int(clocks.unix_time()) + VALID_TIME)), VALID_TIME),
            httponly=True,
            samesite="strict",
            secure=request.url.scheme == "https",
        )
        return answer

    def _stop(self, request: Request) -> Response:
        """Answer 401.

        A browser sends a strict cookie only when a page of the same site has asked. So a link in a
        chat fails at first, and the answer asks for the same address again.
        """
        again = ""
        if request.headers.get("sec-fetch-site") == "cross-site" and request.method == "GET":
            again = f'<meta http-equiv="refresh" content="0;url={escape(str(request.url))}">'
        text = "<p>Open the link that <code>otpy observer</code> has printed.</p>"
        page = f"<!doctype html><html lang=en>{again}<title>otpy observer</title>{text}</html>\n"
        return HTMLResponse(page, 401, SAFE)


def owner() -> str:
    try:
        return getpass.getuser()
    except OSError, KeyError:  # a container may have no name for its user
        return f"user {user_id()}"


def is_foreign(request: Request) -> bool:
    """Return whether a page of another origin has made a request. A malformed one is foreign."""
    origin = request.headers.get("origin")
    try:
        return origin is not None and URL(origin).netloc.lower() != request.url.netloc.lower()
    except ValueError:
        return True


def is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_loopback(host: str) -> bool:
    return host == "localhost" or (is_address(host) and ipaddress.ip_address(host).is_loopback)
