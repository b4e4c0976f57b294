"""The ASGI application: the page, its live data and the actions."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp

from otpy._distribution._listing import cluster_options
from otpy._distribution.cookie import cookie_of
from otpy._inspection.cluster import Cluster, inspecting
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy.discovery import Opens, Strategy
from otpy.observer import _actions as actions
from otpy.observer import _pages as pages
from otpy.observer._headers import SAFE
from otpy.observer._link import is_foreign
from otpy.observer._permissions import Access as Access
from otpy.observer._permissions import allowed, visitor
from otpy.observer._poller import POLL_INTERVAL, ClusterPoller
from otpy.observer._streams import (
    Stopping,
    message,
    stream,
    unless_stopped,
)
from otpy.observer._threads import begin
from otpy.terms.errors import BadArgument, OtpyError
from otpy.terms.texts import shown

LOG = logger("otpy.observer")
STATIC = Path(__file__).parent / "static"
TYPES = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
}
MAX_TEXT = 2_000  # characters of one part of a query
MAX_BODY_BYTES = 10_000  # bytes of a request for an action

Handler = Callable[["Observer", Request, frozenset[str]], Awaitable[Response]]


def app(
    *,
    access: Access,
    node: Node | Callable[[], Node] | None = None,
    nodes: Sequence[str] = (),
    cookie: str | None = None,
    directory: str | Path | None = None,
    discovery: Sequence[Strategy | Opens] | None = None,
    cluster: Any = None,
    cluster_name: str = "",
) -> ASGIApp:
    """Return the observer as an ASGI application, to mount behind your own login.

    ``access(scope)`` is called for each request, and may be a coroutine function. It returns
    "none", "read", or the actions that the visitor may take besides: some of "stop", "trace",
    "log-level", "cron" and "tasks". Each action is logged on its node with the name of
    ``scope["user"]``.

    ``node`` is the node of this program, or a function that returns it. Without it the observer
    connects as a hidden node when the first page is opened. The other options are those of
    ``start_node``, and ``nodes`` names members to connect to. Without any, the cluster of this
    machine and user is meant. ``cookie``, ``cluster`` and ``cluster_name`` default to those that
    ``otpy run`` would take.

    Raises ``BadArgument``.
    """
    if not callable(access):
        raise BadArgument(f"access={shown(access)}; expected a function of the ASGI scope")
    if node is None and cookie is None:
        cookie = cookie_of(os.environ)
    setting = {} if node else cluster_options({"cluster": cluster, "cluster_name": cluster_name})

    def connect() -> AbstractContextManager[Cluster]:
        if node is None:
            return inspecting(
                nodes, cookie=cookie, directory=directory, discovery=discovery, **setting
            )
        return nullcontext(Cluster(node if isinstance(node, Node) else node(), nodes))

    return Observer(access, ClusterPoller(connect)).app


class Observer:
    def __init__(self, access: Access, poller: ClusterPoller) -> None:
        self.access = access
        self.poller = poller
        self.files = {
            path.name: Response(path.read_bytes(), 200, SAFE, TYPES[path.suffix])
            for path in STATIC.iterdir()
            if path.suffix in TYPES
        }
        self.app = Starlette(
            routes=[
                *(self._route(f"/{name}", _page) for name in ("", *pages.PAGES)),
                self._route("/static/{name}", _static),
                self._route("/live/trace", _trace),
                self._route("/live/{page}", _live),
                self._route("/act/{action}", _act, "POST"),
            ]
        )

    def _route(self, path: str, handler: Handler, method: str = "GET") -> Route:
        async def answer(request: Request) -> Response:
            may = await allowed(self.access, request.scope)
            if may is None or is_foreign(request):
                return refused("You may not see this page.")
            return await handler(self, request, may)

        return Route(path, answer, methods=[method])


def refused(why: str, status: int = 403) -> Response:
    return PlainTextResponse(f"{why}\n", status, SAFE)


async def _page(observer: Observer, request: Request, may: Collection[str]) -> Response:
    return observer.files["index.html"]


async def _static(observer: Observer, request: Request, may: Collection[str]) -> Response:
    return observer.files.get(request.path_params["name"]) or refused("No such file.", 404)


async def _live(observer: Observer, request: Request, may: Collection[str]) -> Response:
    """Answer with the data of a page, again every two seconds."""
    name = request.path_params["page"]
    if name not in pages.PAGES:
        return refused("No such page.", 404)
    query = {key: value[:MAX_TEXT] for key, value in request.query_params.items()}
    return stream(_poll_page(observer.poller, name, query, sorted(may)))


async def _poll_page(
    poller: ClusterPoller, name: str, query: dict[str, str], may: list[str]
) -> AsyncIterator[str]:
    loop = asyncio.get_running_loop()
    first = True
    with poller:
        while True:
            began = loop.time()
            show = partial(pages.show, poller, name, query, first)
            try:
                data = await unless_stopped(asyncio.wrap_future(begin(show)))
            except OtpyError as error:  # such as a wrong cookie, or a node that was stopped
                LOG.warning("the observer cannot reach the cluster: %s", error)
                yield message({"error": str(error)})
                return
            except Stopping:
                raise
            except Exception:
                LOG.exception("the page %r failed", name)
                yield message({"error": "This page failed; see the observer's log."})
                return
            yield message({**data, "allowed": may})
            if not first:
                await unless_stopped(asyncio.sleep(max(0.0, began + POLL_INTERVAL - loop.time())))
            first = False


async def _trace(observer: Observer, request: Request, may: Collection[str]) -> Response:
    """Answer with what a process handles, until the trace ends or the page closes."""
    if "trace" not in may:
        return refused("Traces are not allowed.")
    order = {x: request.query_params.get(x, "")[:MAX_TEXT] for x in ("of", "incarnation", "match")}
    return stream(_traced(observer.poller, order, visitor(request.scope)))


async def _traced(poller: ClusterPoller, order: dict[str, str], who: str) -> AsyncIterator[str]:
    loop = asyncio.get_running_loop()
    items: asyncio.Queue[dict[str, Any]] = asyncio.Queue()

    def put(item: dict[str, Any]) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(items.put_nowait, item)

    with poller:
        trace = begin(partial(actions.Trace, poller, order, who, put))
        try:
            await unless_stopped(asyncio.wrap_future(trace))
            while True:
                item = await unless_stopped(items.get())
                yield message(item)
                if "ended" in item:
                    return
        finally:
            begin(lambda: trace.result().close())  # the page may have closed before it began


async def _act(observer: Observer, request: Request, may: Collection[str]) -> Response:
    """Take an action, and answer with its result: ``done`` or ``error``."""
    action = request.path_params["action"]
    if action not in may:
        return refused("This action is not allowed.")
    if request.headers.get("content-type") != "application/json":  # as a foreign form would send
        return refused("Expected JSON.", 415)
    body = b""
    async for part in request.stream():
        body += part
        if len(body) > MAX_BODY_BYTES:
            return refused("Too long.", 413)
    try:
        asked: Any = json.loads(body)
        order = {str(key): str(value) for key, value in asked.items()}
    except ValueError, AttributeError, RecursionError:
        return refused("Expected a JSON object.", 400)
    act = partial(actions.act, observer.poller, action, order, visitor(request.scope))
    return JSONResponse(await asyncio.wrap_future(begin(act)), 200, SAFE)
