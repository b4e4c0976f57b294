"""A program that uses every subsystem goes from a release to this version, and back.

Each node runs ``mixed_shop``, whose client makes requests all the time. Nothing that a client was
answered may be lost or done twice, no request to a key may fail, no two leaders may overlap, and no
node may meet a value that it cannot read. The shop includes ``mixed_auctions``, ``mixed_orders``,
``mixed_shelves``, ``mixed_billing`` and ``mixed_printer``.
"""

import re
from collections import defaultdict
from collections.abc import Callable
from itertools import pairwise

import pytest

from tests.across.released.members import Member, Start, Version, ask_all, clusters_in
from tests.helpers.releases import LATEST

HARM = re.compile(
    r"Traceback|unreadable|cannot (be )?read|malformed|fields here|not loaded|differs"
)


@pytest.fixture
def start_members(tmp_path_factory):
    """The nodes end with each test. After a failure, their clients would starve the next one."""
    with clusters_in(tmp_path_factory) as new_cluster:
        yield new_cluster


def check_terms(terms: list[list]) -> None:
    """Check that each term has begun after the end of the last one, with a greater token."""
    assert terms
    for (token, _, end), (next_token, start, _) in pairwise(sorted(terms)):
        assert token < next_token
        assert end <= start


class Deploy:
    """The nodes of the shop, and what their clients were answered."""

    def __init__(self, start: Start, shorts: str, with_raft: str, **node_options: str) -> None:
        self.start = start
        self.node_options = {"imports": "mixed_shelves", **node_options}
        self.names = [f"{short}@127.0.0.1" for short in shorts]
        self.with_raft = [f"{short}@127.0.0.1" for short in with_raft]
        self.has_auctioneer = shorts == with_raft
        self.running: dict[str, Member] = {}
        self.lives: dict[str, str] = {}  # the name of the present run of each node
        self.all_lives: list[str] = []
        self.answered: dict[str, list] = defaultdict(list)

    def join(self, **versions: Version) -> None:
        first = not self.all_lives
        new = dict(zip(versions, self.start(self.node_options, **versions), strict=True))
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
        ask_all([*new.values()], "mixed_auctions:open_auctions", str(folder))
        ask_all([*new.values()], "mixed_orders:open_orders", str(folder))
        ask_all([*new.values()], "mixed_shelves:open_shelves", str(folder))
        if self.has_auctioneer:
            ask_all([*new.values()], "mixed_auctions:start_auctioneer")
        for short, member in new.items():
            self.lives[short] = f"{short}{len(self.all_lives)}"
            self.all_lives.append(self.lives[short])
            member.ask("mixed_shop:start_requests", self.lives[short])
        self.start_billing(new, first)
        self.move_printer([*new.values()], first)
        if member.name in self.with_raft:  # each version gets to lead the other
            member.ask("mixed_shop:lead_raft")
        member.ask("mixed_shop:add_reminders", self.names)
        ask_all(members, "mixed_shop:hears", list(self.lives.values()))
        member.ask("mixed_shop:await_slots")
        self.check()
        member.ask("mixed_auctions:back_up_bank", self.with_raft)

    def billing_url(self, member: Member) -> str:
        return self.node_options.get("cluster", f"sqlite:///{member.folder}/bills.db")

    def start_billing(self, new: dict[str, Member], first: bool) -> None:
        """Start the new candidates, and let the last one take over from whoever leads."""
        *_, (last, successor) = new.items()
        url = self.billing_url(successor)
        if first:
            successor.ask("mixed_billing:create_table", url)
        for short, member in new.items():
            member.ask("mixed_billing:start_billing", url, self.lives[short])
        others = [member for member in self.running.values() if member is not successor]
        ask_all(others, "mixed_billing:stop_billing")
        successor.ask("mixed_billing:await_bill", url, self.lives[last])
        ask_all(others, "mixed_billing:resume_billing")

    def move_printer(self, new: list[Member], first: bool) -> None:
        """Add the new nodes to the printer's horde, and move the printer to the last of them."""
        members, successor, folder = [*self.running.values()], new[-1], str(new[-1].folder)
        names = [member.name for member in members]
        ask_all(new, "mixed_printer:join_printers")
        ask_all(members, "mixed_printer:await_members", names)
        if first:
            successor.ask("mixed_printer:start_printer", folder)
        host, stops = successor.ask("mixed_printer:await_printer", folder)
        others = [member for member in members if member is not successor]
        others.sort(key=lambda member: member.name == host)  # so the printer moves only once
        for member in others:
            member.ask("mixed_printer:leave_printers")
        if host != successor.name:
            stops += 1
        assert successor.ask("mixed_printer:await_printer", folder) == [successor.name, stops]
        ask_all(others, "mixed_printer:rejoin_printers")
        ask_all(members, "mixed_printer:await_members", names)

    def stop_requests(self, short: str) -> None:
        member = self.running[short]
        for what, values in member.ask("mixed_shop:stop_requests").items():
            self.answered[what] += values
        if self.has_auctioneer:
            self.answered["auctioneers"] += member.ask("mixed_auctions:stop_auctioneer")
        del self.lives[short]

    def leave(self, short: str) -> None:
        self.stop_requests(short)
        member = self.running.pop(short)
        member.ask("mixed_shop:close_shop")
        member.stop()
        assert not HARM.search(member.complaints()), member.complaints()

    def replace(self, short: str, version: Version) -> None:
        self.leave(short)
        for member in self.running.values():
            member.ask("mixed_shop:add_reminders", [f"{short}@127.0.0.1"])
        self.join(**{short: version})

    def check(self) -> None:
        for member in self.running.values():
            transfers = member.ask("mixed_shop:in_books")
            assert len(transfers) == len({*transfers})
            assert {"config", *self.answered["transfers"]} <= {*transfers}
            assert "failed" not in transfers
            items = member.ask("mixed_shop:in_carts", self.all_lives)
            assert {"first", *self.answered["items"]} <= {*items}
            if member.name in self.with_raft:
                assert {*self.answered["bids"]} <= {*member.ask("mixed_auctions:deposits")}
            member.ask("mixed_orders:repeat_orders", self.answered["orders"])
            assert not HARM.search(member.complaints()), member.complaints()

    def stop_all_requests(self) -> None:
        ask_all([*self.running.values()], "mixed_shop:await_reminders")
        for short in list(self.lives):
            self.stop_requests(short)

    def finish(self) -> None:
        self.check()
        answered = self.answered
        assert all(answered[what] for what in ("transfers", "items", "keys", "reminders"))
        assert {slot.partition("@")[0] for slot in answered["slots"]} == {"tick", "tock"}
        assert len(answered["slots"]) == len({*answered["slots"]})
        assert sorted(answered["reminded"]) == sorted(answered["reminders"])
        if self.with_raft == self.names:
            check_terms(answered["terms"])
        if self.has_auctioneer:
            check_terms(answered["auctioneers"])
        members = [*self.running.values()]
        assert answered["orders"]
        ask_all(members, "mixed_orders:open_warehouse")
        ask_all(members, "mixed_orders:check_orders", answered["orders"], self.all_lives)
        assert answered["goods"]
        folder = str(members[0].folder)
        for member in members:
            member.ask("mixed_shelves:check_shelves", folder, answered["goods"])
        members[0].ask("mixed_shelves:delete_shelves", folder)
        ask_all(members, "mixed_shelves:await_deletions")
        members[0].ask("mixed_billing:check_bills", self.billing_url(members[0]))
        for member in self.running.values():
            member.ask("mixed_keys:check_answers", answered["keys"])
            member.ask("mixed_auctions:check_lots", answered["bids"])
        for member in self.running.values():
            member.kill()


@pytest.mark.parametrize(
    "stages",  # of the nodes a, b and c; a capital letter stands for the current version
    [
        "aBC abC AbC ABC",
        pytest.param("abc Abc ABc aBc aBC ABC", marks=pytest.mark.long),
        pytest.param("abc abC aBC abC abc", marks=pytest.mark.long),
    ],
)
def test_a_rolling_upgrade_with_a_roll_back_loses_nothing(
    start_members: Callable[[], Start], servers: Callable, stages: str
) -> None:
    first, *later = (
        {letter.lower(): "current" if letter.isupper() else LATEST for letter in stage}
        for stage in stages.split()
    )
    # The other tests of this file use the local directory.
    postgres, database = servers("postgres"), f"deploy_{stages.replace(' ', '_')}"
    postgres.sql(f'CREATE DATABASE "{database}"')
    options = {"cluster": postgres.url(database=database), "cluster_name": "shop"}
    deploy = Deploy(start_members(), "abc", with_raft="abc", **options)
    deploy.join(**first)
    for stage in later:
        for short, version in stage.items():
            if deploy.running[short].version != version:
                deploy.replace(short, version)
    deploy.stop_all_requests()
    deploy.finish()


def test_a_released_node_that_joins_later_reads_what_new_nodes_have_made(
    start_members: Callable[[], Start],
) -> None:
    deploy = Deploy(start_members(), "ab", with_raft="a")
    deploy.join(a="current")
    deploy.join(b=LATEST)
    deploy.stop_all_requests()
    bank = deploy.running.pop("a")
    bank.ask("mixed_shop:close_shop")  # all carts and keys move to the released node
    bank.ask("mixed_shelves:check_shelves", str(bank.folder), deploy.answered["goods"])
    deploy.finish()
    bank.kill()


def test_carts_that_are_started_on_first_use_keep_their_state_between_the_versions(
    start_members: Callable[[], Start],
) -> None:
    start = start_members()
    nodes = start({"imports": "first_use"}, a=LATEST, b=LATEST, c="current", d="current")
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
    for member in nodes:
        member.kill()
