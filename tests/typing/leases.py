"""One type serves the leases of all elections."""

from typing import Any, assert_type

from otpy import Global, Leader, Lease, election, global_


class Job(Leader[None], election=Global("job")):
    def elected(self, state: None, lease: Lease) -> None:
        self.lease = lease
        assert_type(self.lease.valid(), bool)
        assert_type(self.lease.until, float)
        assert_type(self.lease.token, int | global_.NoToken)
        assert_type(election.lease(), Lease)
        self.lease = global_.lease("job")


class WithBothClasses(Leader[None]):
    def elected(self, state: None, lease: election.Lease | global_.Lease) -> None: ...


class WithAny(Leader[None]):
    def elected(self, state: None, lease: Any) -> None: ...


class WithAnotherType(Leader[int]):
    # mypy reports a needless comment, so this one shows that it finds the mistake.
    def elected(self, state: int, lease: int) -> None: ...  # type: ignore[override]
