"""Messages to systemd, for a service of ``Type=notify``: readiness, status and watchdog."""

import os
import socket
from collections.abc import MutableMapping
from contextlib import suppress


class Notifier:
    """Sends states to systemd; without ``NOTIFY_SOCKET`` it does nothing."""

    def __init__(self, environment: MutableMapping[str, str]) -> None:
        # Child processes must not speak for this one.
        address = environment.pop("NOTIFY_SOCKET", None)
        period = environment.pop("WATCHDOG_USEC", None)
        owner = environment.pop("WATCHDOG_PID", str(os.getpid()))
        self._address = address
        self.listens = address is not None
        self.watchdog: float | None = None  # seconds between two signs of life
        if period is not None and period.isdecimal() and owner == str(os.getpid()):
            self.watchdog = int(period) / 1e6 / 2

    def send(self, *states: str) -> None:
        """Send states such as "READY=1". A failure is ignored: systemd may have gone."""
        if self._address is None:
            return
        address = self._address
        if address.startswith("@"):  # an abstract socket
            address = "\0" + address[1:]
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, suppress(OSError):
            channel.sendto("\n".join(states).encode(), address)
