"""Discovery by the addresses of one DNS name, such as that of a headless service."""

import ipaddress
from typing import TYPE_CHECKING, Any

from otpy._distribution._machines.base_names import short_name
from otpy._distribution._machines.dialing import Entry, check_port
from otpy._distribution.strategies import GuessesNames, Here
from otpy._runtime.arguments import check_seconds
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.names import is_node_name
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from dns.resolver import Resolver

TYPES = ("A", "AAAA")


class Dns:
    """A strategy that takes every address of ``name`` for a node ``basename@address`` on ``port``.

    ``basename`` defaults to that of the node itself. The name is looked up every ``interval``
    seconds, by the machine's resolvers, or by the one at ``nameserver`` (an IP address) and
    ``nameserver_port``. A look-up takes at most ``timeout`` seconds. If it fails or the name does
    not exist, the last result stays valid.

    With ``otpy run --discovery dns:NAME:PORT``, give all hosts the same ``--name`` before the
    ``@``, or leave the name out on all of them. For example, nodes with ``--name blue`` and
    ``--name green`` form two clusters, even behind one DNS name.

    If you combine ``--nodes 2`` with ``dns:app.svc:9100``, the nodes of each host listen on the
    ports 9100 and 9101, so open both.

    Needs dnspython: ``pip install 'otpy-actors[dns]'``. Raises ``NodeError`` without it, and
    ``BadArgument``.
    """

    def __init__(
        self,
        name: str,
        port: int,
        *,
        basename: str | None = None,
        interval: Seconds = 5.0,
        timeout: Seconds = 2.0,
        nameserver: str | None = None,
        nameserver_port: int = 53,
    ) -> None:
        interval = check_seconds("interval", interval)
        timeout = check_seconds("timeout", timeout)
        if not (isinstance(name, str) and name):
            raise BadArgument(f"Dns(name={shown(name):.80}): expected a DNS name")
        check_port("port", port)
        check_port("nameserver_port", nameserver_port)
        if basename is not None and not is_node_name(f"{text_of(basename)}@1"):
            raise BadArgument(
                f"basename={shown(basename):.80}; expected what stands before a node's @"
            )
        if timeout == 0:
            raise BadArgument("timeout=0; expected seconds, above 0: nothing answers at once")
        if nameserver is not None:
            try:
                ipaddress.ip_address(text_of(nameserver))
            except ValueError:
                text = f"nameserver={shown(nameserver):.80}; expected an IP address"
                raise BadArgument(text) from None
        self.name, self.port, self.basename = name, port, basename
        self.interval, self.timeout = interval, timeout
        self.nameserver, self.nameserver_port = nameserver, nameserver_port
        _dnspython()

    def open(self, here: Here) -> "OpenDns":
        """Prepare the look-ups of a node."""
        return OpenDns(self, here)

    def __repr__(self) -> str:
        return f"Dns({self.name!r}, {self.port})"


def _dnspython() -> Any:
    try:
        import dns.resolver
    except ImportError as error:
        raise NodeError(
            f"Dns needs dnspython ({error}); install it with: pip install 'otpy-actors[dns]'"
        ) from error
    return dns.resolver


def _resolver(config: Dns) -> "Resolver":
    resolver: Resolver = _dnspython().Resolver(configure=config.nameserver is None)
    if config.nameserver is not None:
        resolver.nameservers = [config.nameserver]
        resolver.port = config.nameserver_port
    return resolver


class OpenDns(GuessesNames):
    def __init__(self, config: Dns, here: Here) -> None:
        self.config = config
        self.clock = here.clock
        self.basename = config.basename or short_name(here.entry.name)
        self.last: list[Entry] = []
        self.failure: Exception | None = None
        self.due = float("-inf")
        from dns.exception import DNSException

        try:
            self.resolver = _resolver(config)
        except DNSException as error:  # no name servers are configured
            raise NodeError(f"{config!r} cannot be used here: {error}; give nameserver=") from error

    def found(self) -> list[Entry]:
        """The nodes of the latest answer. Looks the name up again after ``interval`` seconds.

        The error of a failed look-up is raised by every call until a look-up succeeds.
        """
        from dns.exception import DNSException

        now = self.clock.now()
        if now >= self.due:
            self.due = now + self.config.interval
            failed, self.failure = self.failure is not None, None
            try:
                if failed:  # the machine's name servers may have changed, as by the start of a VPN
                    self.resolver = _resolver(self.config)
                self.last = self._look_up(now + self.config.timeout)
            except DNSException as error:
                self.failure = error
        if self.failure is not None:
            raise self.failure.with_traceback(None)  # the traceback would grow with each raise
        return self.last

    def _look_up(self, deadline: float) -> list[Entry]:
        from dns.exception import DNSException
        from dns.resolver import NoAnswer

        addresses: list[str] = []
        failures: list[DNSException] = []
        for kind in TYPES:
            left = deadline - self.clock.now()
            if left <= 0:
                break
            try:
                answer = self.resolver.resolve(self.config.name, kind, lifetime=left, search=True)
                addresses += sorted(str(record) for record in answer)
            except NoAnswer:
                pass  # the name has no address of this type
            except DNSException as error:
                failures.append(error)
        if failures and not addresses:
            raise failures[0]
        return [Entry(f"{self.basename}@{ip}", ip, self.config.port) for ip in addresses]

    def leave(self) -> None:
        """Do nothing, because a node cannot change its DNS records."""

    def close(self) -> None:
        """Do nothing, because no resource is held between look-ups."""
