"""The observer as a server of its own, with uvicorn."""

import secrets
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any

import uvicorn

from otpy._distribution._machines.dialing import MAX_PORT
from otpy._distribution.cookie import stored_cookie
from otpy._inspection.cluster import inspecting
from otpy.observer._application import Observer
from otpy.observer._link import TokenCheck, is_loopback
from otpy.observer._permissions import check_actions
from otpy.observer._poller import ClusterPoller
from otpy.terms.errors import BadArgument, NodeError

STOP_TIMEOUT = 1  # seconds for answers that are being sent when the server stops


@dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    host: str = "127.0.0.1"
    port: int = 4040
    certificate: str | None = None
    key: str | None = None
    insecure: bool = False
    names: Sequence[str] = ()  # further names of this host, as browsers have them

    def check(self) -> None:
        """Raise ``BadArgument`` for a wrong port, and if others could read what is sent."""
        if not 0 <= self.port <= MAX_PORT:
            raise BadArgument(f"--port {self.port}; expected a port from 0 to {MAX_PORT}")
        if self.certificate is None and not self.insecure and not is_loopback(self.host):
            raise BadArgument(
                f"{self.host} can be reached from other machines; give --certificate and --key, or "
                "--insecure if nobody else can read what is sent"
            )


def serve(
    place: Place,
    allow: Collection[str],
    on_link: Callable[[str], None],
    cookie: str | None = None,
    **options: Any,
) -> None:
    """Serve the observer until Ctrl-C. ``on_link`` gets the link to open.

    The options are those of ``inspecting``. Raises ``BadArgument``, ``OSError`` if the address
    cannot be used, and what ``inspecting`` raises.
    """
    place.check()
    actions = check_actions("--allow", allow)
    family = socket.AF_INET6 if ":" in place.host else socket.AF_INET
    with socket.create_server((place.host, place.port), family=family) as listener:
        port = listener.getsockname()[1]
        secret = cookie or _own_secret(has_cluster="cluster" in options)
        poller = ClusterPoller(lambda: inspecting(cookie=cookie, **options))
        app = Observer(lambda _: actions, poller).app
        checked = TokenCheck(app, secret, place.host, port, place.names)
        config = uvicorn.Config(
            checked,
            log_level="warning",
            access_log=False,
            server_header=False,
            ssl_certfile=place.certificate,
            ssl_keyfile=place.key,
            timeout_graceful_shutdown=STOP_TIMEOUT,
            lifespan="off",
        )
        config.load()  # reads the certificate
        try:
            poller.cluster.known  # connects now, so that a wrong cookie shows here  # noqa: B018
            host = f"[{place.host}]" if ":" in place.host else place.host
            scheme = "http" if place.certificate is None else "https"
            on_link(f"{scheme}://{host}:{port}/?token={checked.token}")
            uvicorn.Server(config).run(sockets=[listener])
        except KeyboardInterrupt:
            pass
        finally:
            poller.close()


def _own_secret(has_cluster: bool) -> str:
    """Return the secret that signs the observer's link.

    The stored cookie is preferred, because it stays the same after a restart.
    """
    try:
        return stored_cookie()
    except NodeError:
        if has_cluster:
            return secrets.token_hex(32)
        raise
