"""Watches the OS processes of the peers on this host, for ``_exits.py``. It uses the I/O thread."""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from otpy._system.exits import events_of, open_process, own_identity
from otpy._system.polling import READABLE

if TYPE_CHECKING:
    from otpy._distribution.zeromq import Wire


class KernelExitWatch:
    """The ``ExitWatch`` of a real node. It has one descriptor for each peer on this host."""

    def __init__(self, wire: "Wire") -> None:
        self.wire = wire
        self.identity = own_identity()
        self.files: dict[str, int] = {}  # the descriptor of each watched OS process, by node name

    def watch(self, node: str, identity: str, on_exit: Callable[[], None]) -> None:
        self.forget(node)
        file = None if identity == self.identity else open_process(identity, self.identity)
        if file is not None:
            self.files[node] = file
            self.wire.poll_for(file, READABLE, partial(self._on_event, node, on_exit))

    def _on_event(self, node: str, on_exit: Callable[[], None]) -> None:
        # Poll again, because the event may have been for an earlier file with the same descriptor.
        events = events_of(self.files[node])
        if events:
            self.forget(node)
        if events & READABLE:
            on_exit()

    def forget(self, node: str) -> None:
        if (file := self.files.pop(node, None)) is not None:
            self.wire.poll_no_more(file)
            with suppress(OSError):  # other code may have closed the descriptor
                os.close(file)

    def close(self) -> None:
        for node in list(self.files):
            self.forget(node)
