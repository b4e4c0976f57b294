"""The session with one peer.

Each side opens its own connection and sends HELLO on it; the other side answers ACK with the
session id of the HELLO. The session is up when our HELLO has been acknowledged and the peer's has
been received. It ends at the first of these events: our connection closes, BYE, a HELLO with
another id, silence. Frames that arrive before the session is up are kept. Frames of an unknown
session are not delivered.
"""

from typing import Any

import msgspec

from otpy.terms.pid import Creation

Frame = bytes | memoryview


class Up(msgspec.Struct):
    peer: Creation


class Deliver(msgspec.Struct):
    data: Frame


class Down(msgspec.Struct):
    """The session has ended; ``was_up`` is True if ``Up`` was reported before."""

    peer: Creation | None
    reason: Any
    was_up: bool


Effect = Up | Deliver | Down


class Session(msgspec.Struct):
    """Our session with one peer; ``out_id`` is ours, ``in_id`` the peer's."""

    out_id: bytes
    acked: bool = False
    in_id: bytes | None = None
    peer: Creation | None = None
    heard: float = 0.0
    doubted: bool = False  # the last check found silence
    ended: bool = False
    kept: list[Frame] = msgspec.field(default_factory=list[Frame])

    @property
    def up(self) -> bool:
        return self.acked and self.in_id is not None and not self.ended

    def hello(self, in_id: bytes, peer: Creation, now: float) -> list[Effect]:
        if self.ended:
            return []
        if (self.in_id is not None and self.in_id != in_id) or (
            self.peer is not None and self.peer != peer
        ):
            return self.end("restarted")
        before = self.up
        self.in_id, self.peer, self.heard = in_id, peer, now
        return self._began(before)

    def ack(self, out_id: bytes, peer: Creation, now: float) -> list[Effect]:
        if self.ended or out_id != self.out_id:
            return []
        if self.peer is not None and self.peer != peer:
            return self.end("restarted")
        before = self.up
        self.acked, self.peer, self.heard = True, peer, now
        return self._began(before)

    def _began(self, before: bool) -> list[Effect]:
        if before or not self.up:
            return []
        assert self.peer is not None
        kept, self.kept = self.kept, []
        return [Up(self.peer), *(Deliver(data) for data in kept)]

    def data(self, in_id: bytes, data: Frame, now: float) -> list[Effect] | None:
        """Handle a frame; return None if it does not belong to this session."""
        if self.ended or in_id != self.in_id:
            return None
        self.heard = now
        if not self.up:
            self.kept.append(data)
            return []
        return [Deliver(data)]

    def tick(self, in_id: bytes, now: float) -> None:
        if in_id == self.in_id:
            self.heard = now

    def silent(self, now: float, limit: float) -> list[Effect]:
        """End the session if two checks in a row find no sign of life for ``limit`` seconds.

        A program that was suspended may check before it reads the frames that arrived meanwhile.
        The second check comes after that.
        """
        doubted, self.doubted = self.doubted, self.up and now - self.heard > limit
        return self.end("net_tick_timeout") if doubted and self.doubted else []

    def end(self, reason: Any) -> list[Effect]:
        if self.ended:
            return []
        was_up = self.up
        self.ended = True
        self.kept = []
        return [Down(self.peer, reason, was_up)]
