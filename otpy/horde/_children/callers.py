"""The callers of ``start_child``, ``restart_child`` and ``terminate_child`` while they wait."""

from collections.abc import Callable
from typing import Any, NamedTuple

from otpy._crdt._machines.replicated_map import Key
from otpy._distribution.codec import DecodeError, decode, encode
from otpy._runtime.process_state import From
from otpy.gen_server import reply
from otpy.horde._children._machines.entries import FINAL, Entry
from otpy.horde._children.member import Member
from otpy.terms.errors import NotSendable
from otpy.terms.texts import shown


class NewChild(NamedTuple):
    caller: From
    spec: bytes
    node: str | None
    named_spec: bytes | None


class Callers:
    """The callers that wait for one supervisor. Only the supervisor's process uses this object."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.children = member.children
        self.new: dict[Key, NewChild] = {}  # requested children that are not in the map yet
        self.starts: dict[Key, From] = {}
        self.ends: dict[Key, From] = {}

    @property
    def await_results(self) -> bool:
        """True while a caller waits for a child in the replicated map to start or to end."""
        return bool(self.starts or self.ends)

    def terminate(self, key: Key, caller: From) -> None:
        if self.children.terminate(key):
            self.ends[key] = caller
        else:
            reply(caller, (False, "not_found"))

    def restart(self, key: Key, caller: From) -> None:
        if self.children.revive(key):
            self.starts[key] = caller
        elif (entry := self.children.entry(key)) is None or entry.state in FINAL:
            reply(caller, (False, "not_found"))
        else:
            reply(caller, (False, "running" if entry.state == "running" else "restarting"))

    def abandon(self, key: Key) -> None:
        self.starts.pop(key, None)
        if self.new.pop(key, None) is None:
            self.children.terminate(key)

    def add_new(self, may_add: Callable[[Key], bool]) -> list[Key]:
        """Add the requested children, and return their keys.

        Nothing is added until this node has received the existing children from its peers.
        """
        member = self.member
        if not member.replica.exchange.is_synced():
            return []
        requests, self.new = self.new, {}
        for key, request in requests.items():
            able = [one for one in member.able() if request.node in (None, one.node)]
            owner = member.first_owner(request.spec, able)
            if not member.liveness.has_quorum():
                reply(request.caller, (False, "quorum_not_met"))
            elif not may_add(key):
                reply(request.caller, (False, "already_present"))
            elif owner is None:
                why = "no_alive_nodes" if request.node is None else "not_a_member"
                reply(request.caller, (False, why))
            else:
                if not self.children.revive(key):
                    born = member.node.clock.wall()
                    self.children.add(key, request.spec, owner, request.named_spec, born)
                self.starts[key] = request.caller
        return [key for key in requests if key in self.starts]

    def refuse_new(self) -> None:
        for request in self.new.values():
            reply(request.caller, (False, "shutting_down"))
        self.new.clear()

    def answer(self) -> None:
        """Answer the callers whose result has been replicated to a second node.

        An earlier answer could confirm a change that is then lost with this node.
        """
        for key in list(self.starts):
            entry = self.children.entry(key)
            if entry is None:  # the child was terminated while the caller waited
                reply(self.starts.pop(key), (False, "not_found"))
            elif self._has_result(key, entry) and self._is_known_elsewhere(key):
                reply(self.starts.pop(key), self._result(key, entry))
        for key in list(self.ends):
            entry = self.children.entry(key)
            if entry is None or (entry.state == "ended" and self._is_known_elsewhere(key)):
                reply(self.ends.pop(key), (True, None))

    def _is_known_elsewhere(self, key: Key) -> bool:
        exchange = self.member.replica.exchange
        version = self.children.entries[key][0]
        return version.replica != exchange.me or exchange.seen_by_one(version.number)

    def _has_result(self, key: Key, entry: Entry) -> bool:
        """Return whether a child's start has succeeded or failed. A later crash does not matter."""
        is_paused = key in self.children.failing and key in self.children.last_pid
        return is_paused or entry.state in ("running", "given_up", "ended")

    def _result(self, key: Key, entry: Entry) -> tuple[bool, Any]:
        if entry.state not in ("given_up", "ended"):
            return True, self.children.last_pid[key]
        try:
            outcome, value = ("ended", None) if entry.data is None else decode(entry.data)
        except DecodeError as error:
            return False, ("start", ("unreadable", str(error)))
        return (True, value) if outcome == "ended" else (False, ("start", value))


def encoded_failure(reason: Any) -> bytes:
    """Encode why a start failed, as the ``Entry.data`` from which the caller is answered."""
    try:
        return encode(("failed", reason), "reason")
    except NotSendable:
        return encode(("failed", shown(reason)))
