"""Elections in a Raft cluster of the program's own nodes: no outside store is needed.

A holder renews its key. A candidate that has seen no renewal for the ttl, by its own clock, takes
the key. So nobody's clock is compared with another one's.

The ttl counts from the moment at which the candidate first saw the last renewal, so it polls its
own node's member often. That needs no message and no entry in the log. The member may lag, but that
is safe, because ``take`` names the key that has expired, and fails if it was renewed since.

The holder's ttl may be longer than the candidate's. So after ``take``, the holder records its ttl
in a second key, and its lease begins only with the renewal after that. A candidate reads the record
before it takes an expired key.
"""

from dataclasses import dataclass, replace
from typing import Any

from otpy.election._answers import Acquired, Holder, Lost, Taken
from otpy.election._machine import MAX_DRIFT
from otpy.election.store import TTL, LocalWatch, Now, Store, StoreElection, check_ttl
from otpy.ra._machines.user_machine import Machine, Meta
from otpy.ra._member import Ask
from otpy.ra._requests import ask, members_of, propose, query, store_errors
from otpy.terms.errors import BadArgument, StoreError
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_tuple

CLUSTER = "elections"
POLLS_PER_TTL = 10  # the time between two polls may add to a takeover
TTL_MARK = "otpy ttl 1"  # the key ``(TTL_MARK, name, seconds)`` records the ttl of a holder

Key = tuple[str, int, int]  # the candidate, its token and how often it has renewed the key
Keys = dict[Any, Key]


class Elections(Machine[Keys]):
    """The ready-made machine that decides ``ra.Raft`` elections.

    Start it with ``ra.ClusterSpec("elections", ra.Elections, nodes)``.
    """

    raises_before_changes = True

    def init(self, config: Any, /) -> Keys:
        return {}

    def apply(self, meta: Meta, command: Any, state: Keys, /) -> tuple[Keys, Any]:
        match command:
            case ("take", name, who, expired):
                key = state.get(name)
                if key is None or key[0] == who or key == expired:
                    key = state[name] = (who, meta.index, 0)
                return state, key
            case ("renew", name, token):
                key = state.get(name)
                if key is None or key[1] != token:
                    return state, "key_gone" if key is None else "other_holder"
                state[name] = (key[0], key[1], key[2] + 1)
                return state, "renewed"
            case ("release", name, token):
                if name in state and state[name][1] == token:
                    del state[name]
                return state, None
            case _:
                raise ValueError("expected take, renew or release")


@dataclass(frozen=True)
class Raft(StoreElection):
    """An election that your own nodes decide with Raft: ``ra.Raft("warmer")``.

    Each node with a candidate needs a member of the Raft cluster named ``cluster``, as in
    ``ra.ClusterSpec("elections", ra.Elections, nodes)``. The fencing token is the log index of the
    command that elected the leader, so each leader has a greater token.
    """

    cluster: str = CLUSTER
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        if not (isinstance(self.cluster, str) and self.cluster):
            raise BadArgument(
                f"Raft(cluster={shown(self.cluster)}): expected the name of a cluster"
            )
        check_ttl("Raft", self.ttl, self.least_ttl, "the cluster may need that to elect a leader")

    def store(self, candidate: str, now: Now) -> "RaftStore":
        return RaftStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> LocalWatch:
        return LocalWatch(self.known_token)

    def known_token(self) -> int | None:
        """Return the token of the holder that this node's member knows."""
        key, _ = _local_key(self, 1.0)
        return None if key is None else key[1]


def _local_key(election: Raft, timeout: float) -> tuple[Key | None, int]:
    """Return the key as this node's member knows it, and the last index that it has applied."""
    name = election.name
    request = Ask(lambda state: state.get(name))
    with store_errors(election.cluster):
        _, key, index, *_ = ask(members_of(election.cluster), request, timeout)
    return key, index


def ttl_of(state: Keys, name: str, token: int) -> float:
    later = (one for one, key in state.items() if is_tuple(one) and key[1] > token)
    return max((one[2] for one in later if one[:2] == (TTL_MARK, name)), default=0.0)


@dataclass(frozen=True, slots=True)
class Session:
    """The knowledge of a candidate: its own token, or another's key and since when that is so."""

    token: int = 0
    key: Key | None = None
    since: float = 0.0
    ttl: float | None = None  # that of the key's holder, once it has been read


class RaftStore(Store[Session]):
    def __init__(self, election: Raft, candidate: str, now: Now) -> None:
        self.election, self.candidate, self.now = election, candidate, now

    def acquire(
        self, session: Session | None, timeout: float
    ) -> Acquired[Session] | Taken[Session]:
        sent, seen = self.now(), session or Session()
        until = sent + timeout
        if seen.key is not None and seen.ttl is None and sent >= self._expiry(seen):
            seen = replace(seen, ttl=self._read_ttl(seen.key[1], timeout))
        expired = seen.key if sent >= self._expiry(seen) else None
        key: Key | None = None
        if seen.key is not None and expired is None:
            key = self._poll(seen.key, timeout / 2)
        if key is None or key[0] == self.candidate:
            key = self._take(self.election.name, self.candidate, expired, until)
        if key[0] == self.candidate:
            return self._begin_term(Session(key[1]), until)
        if key != seen.key:
            seen = Session(0, key, self.now())
        left = max(0.0, self._expiry(seen) - self.now())
        return Taken(min(left, self.election.seconds / POLLS_PER_TTL), seen)

    def _expiry(self, seen: Session) -> float:
        return seen.since + max(self.election.seconds, seen.ttl or 0.0) * (1 + MAX_DRIFT)

    def _read_ttl(self, token: int, timeout: float) -> float:
        name, cluster = self.election.name, self.election.cluster
        with store_errors(cluster):
            ttl: float = query(cluster, lambda state: ttl_of(state, name, token), timeout)[1]
        return ttl

    def _begin_term(self, own: Session, until: float) -> Acquired[Session] | Taken[Session]:
        self._take((TTL_MARK, self.election.name, self.election.seconds), "", None, until)
        sent = self.renew(own, max(0.0, until - self.now()))
        return Taken(0.0, Session()) if isinstance(sent, Lost) else Acquired(sent, own.token, own)

    def _poll(self, known: Key, timeout: float) -> Key | None:
        """Return the key of this node's member, or ``known`` if the member has nothing newer."""
        try:
            key, index = _local_key(self.election, timeout)
        except StoreError:  # if the cluster is down, the ``take`` at the end of the ttl reports it
            return known
        # A token is an index of the log, so keys are ordered by their tokens and renewals.
        is_behind = index < known[1] if key is None else key[1:] < known[1:]
        return known if is_behind else key

    def _take(self, name: object, who: str, expired: Key | None, until: float) -> Key:
        key: Key = self._command(("take", name, who, expired), max(0.0, until - self.now()))
        return key

    def renew(self, session: Session, timeout: float) -> float | Lost:
        sent = self.now()
        answer: Any = self._command(("renew", self.election.name, session.token), timeout)
        return sent if answer == "renewed" else Lost(answer)

    def release(self, session: Session, timeout: float) -> None:
        if session.token:
            self._command(("release", self.election.name, session.token), timeout)

    def holder(self, timeout: float) -> Holder | None:
        name = self.election.name
        with store_errors(self.election.cluster):
            key = query(self.election.cluster, lambda state: state.get(name), timeout)[1]
        return None if key is None else Holder(key[0], key[1])

    def _command(self, command: tuple[Any, ...], timeout: float) -> Any:
        with store_errors(self.election.cluster):
            return propose(self.election.cluster, command, timeout)[0]
