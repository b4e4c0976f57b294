"""A program that uses every subsystem goes from the latest release to this version, and back.

Each node runs ``mixed_shop``, whose client makes requests all the time. Nothing that a client was
answered may be lost, no slot of cron may run twice, and no node may meet a value that it cannot
read.
"""

import re
from collections.abc import Callable

from tests.released.members import Member, Start, Version, ask_all
from tests.released.released import SECOND

HARM = re.compile(
    r"Traceback|unreadable|cannot (be )?read|malformed|fields here|not loaded|differs"
)


class Deploy:
    """The nodes of the shop, and what their clients were answered."""

    def __init__(self, start: Start, shorts: str, with_raft: str) -> None:
        self.start = start
        self.names = [f"{short}@127.0.0.1" for short in shorts]
        self.with_raft = [f"{short}@127.0.0.1" for short in with_raft]
        self.running: dict[str, Member] = {}
        self.lives: dict[str, str] = {}  # the name of the present run of each node
        self.all_lives: list[str] = []
        self.answered: dict[str, list[str]] = {"transfers": [], "items": [], "slots": []}

    def join(self, **versions: Version) -> None:
        first = not self.all_lives
        new = dict(zip(versions, self.start({"imports": "mixed_shop"}, **versions), strict=True))
        self.running |= new
        members = list(self.running.values())
        ask_all(members, "sees", [member.name for member in members])
        folder = members[0].folder
        ledger = "raft" if self.with_raft == self.names else f"sqlite:///{folder}/cron.db"
        ask_all(
            [*new.values()], "mixed_shop:open_shop", str(folder), self.names, self.with_raft, ledger
        )
        if first:
            members[0].ask("mixed_shop:start_clusters", self.with_raft)
        for short, member in new.items():
            self.lives[short] = f"{short}{len(self.all_lives)}"
            self.all_lives.append(self.lives[short])
            member.ask("mixed_shop:start_requests", self.lives[short])
        ask_all(members, "mixed_shop:hears", list(self.lives.values()))
        self.check()

    def stop_requests(self, short: str) -> None:
        for what, values in self.running[short].ask("mixed_shop:stop_requests").items():
            self.answered[what] += values
        del self.lives[short]

    def leave(self, short: str) -> None:
        self.stop_requests(short)
        member = self.running.pop(short)
        member.ask("mixed_shop:close_shop")
        member.stop()
        assert not HARM.search(member.complaints()), member.complaints()

    def replace(self, short: str, version: Version) -> None:
        self.leave(short)
        self.join(**{short: version})

    def check(self) -> None:
        for member in self.running.values():
            transfers = member.ask("mixed_shop:in_books")
            assert len(transfers) == len({*transfers})
            assert {"config", *self.answered["transfers"]} <= {*transfers}
            items = member.ask("mixed_shop:in_carts", self.all_lives)
            assert {"first", *self.answered["items"]} <= {*items}
            assert not HARM.search(member.complaints()), member.complaints()

    def finish(self) -> None:
        for short in list(self.lives):
            self.stop_requests(short)
        self.check()
        assert all(self.answered.values())
        assert len(self.answered["slots"]) == len({*self.answered["slots"]})
        for member in self.running.values():
            member.kill()


def test_a_rolling_upgrade_in_which_a_node_is_rolled_back_loses_nothing(
    start_members: Callable[[], Start],
) -> None:
    deploy = Deploy(start_members(), "abc", with_raft="abc")
    deploy.join(a="current", b=SECOND, c=SECOND)
    deploy.replace("b", "current")
    deploy.replace("a", SECOND)
    deploy.replace("a", "current")
    deploy.replace("c", "current")
    deploy.finish()


def test_a_released_node_that_joins_later_reads_what_new_nodes_have_made(
    start_members: Callable[[], Start],
) -> None:
    deploy = Deploy(start_members(), "abc", with_raft="a")
    deploy.join(a="current", b="current")
    deploy.join(c=SECOND)
    deploy.leave("b")
    deploy.stop_requests("a")
    deploy.running["a"].ask("mixed_shop:close_shop")  # all carts move to the released node
    bank = deploy.running.pop("a")
    deploy.finish()
    bank.kill()


def test_new_kinds_of_values_and_the_names_of_fields_pass_through_a_released_node(
    start_members: Callable[[], Start],
) -> None:
    start = start_members()
    first, old = both = start({"imports": "mixed_shop"}, a="current", b=SECOND)
    ask_all(both, "mixed_shop:open_horde")
    ask_all(both, "mixed_shop:in_horde", [first.name, old.name])
    first.ask("mixed_shop:put_transfer")
    first.ask("mixed_shop:use_deques")
    assert old.ask("mixed_shop:value_of", "queue").startswith("('unreadable', ")
    first.ask("mixed_shop:close_shop")
    first.stop()
    (later,) = start({"imports": "mixed_shop"}, c="current")
    later.ask("mixed_shop:swap_fields")
    later.ask("mixed_shop:open_horde")
    assert later.ask("mixed_shop:items_of", "ann") == "[deque([2])]"
    assert ask_all([old, later], "mixed_shop:payer") == ["ann", "ann"]
    assert "Traceback" not in old.complaints()


def test_carts_that_are_started_on_first_use_keep_their_state_between_the_versions(
    start_members: Callable[[], Start],
) -> None:
    start = start_members()
    nodes = start({"imports": "first_use"}, a=SECOND, b=SECOND, c="current", d="current")
    first, second, third, web = nodes
    ask_all(nodes, "sees", [one.name for one in nodes])
    ask_all(nodes, "first_use:open_shop")
    ask_all(nodes, "first_use:await_members", [one.name for one in nodes])
    first.ask("first_use:fill", first.name)
    web.ask("first_use:start_shoppers")
    web.ask("first_use:await_carts")
    for member in (first, third, second):  # each passes carts to both versions, if it can
        member.ask("first_use:close_shop")
        web.ask("first_use:await_carts")
    assert web.ask("first_use:lost") == []
    for member in nodes:
        assert not HARM.search(member.complaints()), member.complaints()
