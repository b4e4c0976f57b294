"""Snapshots (Raft, section 7).

Each member takes its own. The write that stores a snapshot also drops the entries that it replaces,
so a crash leaves the old state or the new one. A member that needs an entry which the leader has
dropped gets the snapshot in its place.

A *checkpoint* is a copy of the state that replaces no entries. It spares a member that restarts the
entries before it.
"""

from otpy.ra._machines.log import Snapshot
from otpy.ra._machines.messages import Appended, Install, Refused, read_membership
from otpy.ra._machines.state import Load, State


class Snapshots(State):
    __slots__ = ()

    def resume(self, index: int, term: int) -> bool:
        """Begin with the state after the entry at ``index``, which a checkpoint has.

        To be called before the first event. Returns False if the log has no such entry, because the
        disk did not get it in time.
        """
        if index <= self.handed or self.log.term(index) != term:
            return False
        self.handed = index
        self.commit = max(self.commit, index)
        return True

    def take_snapshot(self, index: int, data: bytes) -> None:
        """Store the state after the entry at ``index``, which was applied."""
        term = self.log.term(index)
        if term is None or index <= self.snapshot_index or index > self.handed:
            return
        self.snapshot_index = index
        self.snapshot = (Snapshot(index, term, self.log.members_at(index), data), False)
        self.changed = True

    def on_install(self, message: Install) -> None:
        """Replace the log and the state by a snapshot that is newer than what is committed."""
        if message.term < self.term:
            self.send(message.sender, Refused(self.term, self.me, message.index, 0, 0, 0))
            return
        self.follow(message.term, message.sender)
        if message.index > self.commit:
            if self.log.term(message.index) == message.index_term:
                self.commit = message.index  # the log has it all
            else:
                try:
                    members = read_membership(message.members)
                except ValueError:
                    return
                self._install(Snapshot(message.index, message.index_term, members, message.data))
        shared = max(message.index, self.commit)
        self.promise(message.sender, Appended(message.term, self.me, shared, 0))

    def _install(self, snapshot: Snapshot) -> None:
        # Until the disk has the snapshot, it has in common with the leader what was committed.
        self.stored = min(self.stored, self.commit)
        for write in self.writes:
            write.last = min(write.last, self.commit)
        self.log.replace(snapshot)
        self.commit = self.handed = self.snapshot_index = snapshot.index
        self.snapshot, self.changed, self.changed_from = (snapshot, True), True, None
        self.effects.append(Load(snapshot))
