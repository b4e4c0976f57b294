"""A program that uses every subsystem with its own dataclasses, on a node of ``mixed_node``.

``mixed_auctions``, ``mixed_orders``, ``mixed_shelves``, ``mixed_billing`` and ``mixed_printer`` are
further parts of it. ``open_shop`` starts its tree, and ``start_requests`` a client. The other
functions check one subsystem each.

The samples in ``tests/formats`` name its classes.
"""

import itertools
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import mixed_keys

from otpy import (
    At,
    CallExit,
    CallTimeout,
    Exit,
    GenServer,
    GenStage,
    Leader,
    Ok,
    Presence,
    PubSub,
    Reply,
    Via,
    cron,
    election,
    gen_server,
    gen_stage,
    horde,
    node,
    pg,
    presence,
    process,
    pubsub,
    ra,
    self_pid,
    supervisor,
)
from otpy.gen_stage import Consumer, Emit, Producer
from otpy.horde import dynamic_supervisor, registry
from otpy.testing import eventually
from tests.helpers.waiting import until

TIMEOUT = 30.0  # seconds
TIMINGS = ra.Timings(snapshot_entries=40, kept_entries=5)  # members compare their states often
ROUND_PAUSE = 0.4  # seconds between two rounds of the client, at least
LONGEST_PAUSE = 2.0  # seconds
CARTS = 3  # that each node starts
# By what was heard: "news", "orders", "joins", "registered", "slots", "reminded" or "terms".
HEARD: dict[str, list[Any]] = {}
# What the client was told is done.
ANSWERED: dict[str, list[Any]] = {"transfers": [], "items": [], "keys": [], "reminders": []}
CLOSING = threading.Event()
CLIENT: list[Any] = []
FURTHER_REQUESTS: list[Any] = []  # functions that the client calls in each round


@dataclass(frozen=True)
class Item:
    """It has a long tuple and a dict, because containers have several forms on the wire."""

    origin: str
    sizes: tuple[int, ...] = tuple(range(10))
    prices: dict[str, int] = field(default_factory=lambda: dict.fromkeys("abcdefghij", 1))


@dataclass
class Basket:
    owner: str
    items: list[Item] = field(default_factory=list)


@dataclass
class Transfer:
    payer: str
    payee: str
    item: Item


@dataclass
class Books:
    transfers: list[Transfer] = field(default_factory=list)
    failures: list[Any] = field(default_factory=list)


def hear(what: str, values: list[Any]) -> None:
    HEARD.setdefault(what, []).extend(values)


def origin_of(item: Any) -> str:
    assert item == Item(item.origin), item
    return item.origin


class Bank(ra.Machine):
    def init(self, config):
        return Books([config])

    def apply(self, meta, command, state):
        match command:
            case Transfer():
                state.transfers.append(command)
                if command.payee == "nobody":
                    raise LookupError("no such payee")  # every member must undo the change
                return state, command
            case ra.Failure():
                state.failures.append(command)
                return state, None
        raise ValueError("no such command")


def books(state: Books) -> Books:
    return state


def cart(owner: str) -> Via:
    return Via(horde.registry, ("users", ("cart", owner), Item(owner)))


class Cart(GenServer):
    @classmethod
    def start_link(cls, basket):
        return gen_server.start_link(cls, basket, name=cart(basket.owner))

    def init(self, basket):
        return Ok(dynamic_supervisor.handed_over(basket))

    def handle_call(self, item, from_, basket):
        if item is None:
            return Reply(basket)
        basket.items.append(item)
        return Reply(None)

    def hand_off(self, basket):
        return basket


class Listener(GenServer):
    """Listens to the registry and to the pubsub."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="listener")

    def init(self, arg):
        pubsub.subscribe("news", "all")
        return Ok(None)

    def handle_info(self, message, state):
        match message:
            case Item():
                hear("news", [origin_of(message)])
            case ("register", "users", str(), _, item):
                hear("registered", [origin_of(item)])


class Visitors(Presence):
    def handle_diff(self, diff, state):
        hear("joins", [origin_of(meta) for joins, _ in diff.values() for _, meta in joins])


class Orders(GenStage):
    @classmethod
    def start_link(cls, arg):
        return gen_stage.start_link(cls, arg, name="orders")

    def init(self, arg):
        return Producer(None, dispatcher=gen_stage.PartitionDispatcher(arg, self.partition))

    def partition(self, transfer):
        return transfer.payee

    def handle_demand(self, demand, state):
        return None

    def handle_cast(self, transfers, state):
        return Emit(transfers)


class Packer(GenStage):
    def init(self, names):
        options = {"cancel": "resubscribe", "max_deliveries": 9, "max_demand": 20}
        options["partition"] = node.self_()
        return Consumer(None, subscribe_to=[(At("orders", name), options) for name in names])

    def handle_events(self, events, from_, state):
        hear("orders", [origin_of(event.item) for event in events])


def job(slot) -> None:
    hear("slots", [slot.id])


def remind(origin: str, *, sizes: tuple[int, ...]) -> None:
    hear("reminded", [origin_of(Item(origin, sizes))])


def job_of(name: str) -> str:
    """The job for stored entries that only this node declares."""
    return f"remind_{name.partition('@')[0]}"


class Auditor(Leader, election=ra.Raft("auditor")):
    """Notes the token, the start and the end of each of its terms."""

    def init(self, arg):
        return Ok(None)

    def elected(self, state, lease):
        hear("terms", [[lease.token, time.monotonic(), None]])

    def surrendered(self, state):
        HEARD["terms"][-1][2] = time.monotonic()


def open_shop(folder: str, names: list[str], members: list[str], ledger: str) -> None:
    """Start the tree. ``names`` are all nodes that there will be, ``members`` those with Raft."""
    children = [
        (PubSub, {"name": "news"}),
        (Listener, None),
        (Visitors, {"name": "visitors"}),
        (registry.Registry, {"name": "users", "listeners": ["listener"]}),
        (dynamic_supervisor.DynamicSupervisor, {"name": "carts"}),
        mixed_keys.horde_in(folder),
        (Orders, names),
        (Packer, names),
    ]
    if node.self_() in members:
        ra.start_link(f"{folder}/raft-{node.self_()}", timings=TIMINGS)
    supervisor.start_link(children, strategy="one_for_one", name="shop")
    CLIENT[:] = [[At("bank", name) for name in members], ledger]


def start_clusters(members: list[str]) -> None:
    """Start the Raft clusters, once."""
    ra.start_cluster("bank", Bank, members, Transfer("mint", "bank", Item("config")))
    ra.start_cluster("cron", cron.RaftLedger, members)
    ra.start_cluster("elections", ra.Elections, members)


def lead_raft() -> None:
    """Make this node's members the leaders of the bank and of cron's ledger."""

    def leads(cluster: str) -> bool:
        with suppress(ra.RaftError):
            if ra.members(cluster)[1] == node.self_():
                return True
            ra.transfer_leadership(cluster, node.self_())
        return False

    eventually(lambda: leads("bank") and leads("cron"), TIMEOUT)


def start_requests(life: str) -> None:
    """Start cron, this node's carts and the client. ``life`` names this run of the node."""
    bank, ledger = CLIENT
    crontab = [("* * * * * *", job, {"name": "tick"})]
    jobs = {"job": job, job_of(node.self_()): remind}
    supervisor.start_child(
        "shop", (cron.Cron, {"crontab": crontab, "jobs": jobs, "ledger": ledger})
    )
    cron.add("tock", "job", every=2)
    if ledger == "raft":
        gen_server.start_link(Auditor, None, name="auditor")
    for number in range(CARTS):
        basket = Basket(f"{life}/{number}", [Item("first")])
        dynamic_supervisor.start_child("carts", (Cart, basket))
    registry.put_meta("users", life, Item(life))
    CLIENT.append(process.spawn_link(client, bank, life))


def add_reminders(names: list[str]) -> None:
    """Store an entry for each of these nodes. That of an absent node waits for its next run."""
    for name in names:
        origin = f"{job_of(name)}-{time.monotonic_ns()}"
        kwargs = {"sizes": Item(origin).sizes}
        cron.add(origin, job_of(name), at=datetime.now(UTC), args=[origin], kwargs=kwargs)
        ANSWERED["reminders"].append(origin)


def await_reminders() -> None:
    """Wait until the ledger has a finished run for each reminder, whichever node has stored it."""

    def waiting() -> list[str]:
        found = cron.find("remind_", most=1000)
        return [one.name for one in found if [row.state for row in one.runs] != ["done"]]

    until(lambda: not waiting(), TIMEOUT)


def client(bank: list[At], life: str) -> None:
    me = node.self_()
    registry.register("users", life, Item(life))
    presence.track("visitors", self_pid(), "all", life, Item(life))
    for number in itertools.count(1):
        if CLOSING.is_set():
            return
        began = time.monotonic()
        item = Item(f"{life}#{number}")
        transfer = Transfer(me, "bank", item)
        eventually(lambda t=transfer, n=number: transferred(bank, t, (life, n)), TIMEOUT)
        ANSWERED["transfers"].append(item.origin)
        if number % 20 == 1:
            with suppress(ra.CommandFailed, ra.NotDone, ra.MaybeDone):
                ra.process_command(bank, Transfer(me, "nobody", Item("failed")))
                raise AssertionError("a command that raises was answered")
        ANSWERED["keys"] += mixed_keys.use_keys(item.origin)
        for make_requests in FURTHER_REQUESTS:
            make_requests(bank, life, number)
        try:
            gen_server.call(cart(f"{life}/{number % CARTS}"), item)
            ANSWERED["items"].append(item.origin)
        except CallExit, CallTimeout:
            pass  # the cart is moving
        registry.update_value("users", life, lambda _, item=item: item)
        presence.update("visitors", self_pid(), "all", life, item)
        pubsub.broadcast("news", "all", item)
        gen_stage.cast("orders", [Transfer(me, to, item) for to in [me, *node.list_()]])
        # On a slow machine the clients must leave time for the deploy, or their work piles up.
        process.sleep(min(ROUND_PAUSE + time.monotonic() - began, LONGEST_PAUSE))


def transferred(bank: list[At], transfer: Transfer, once: tuple[str, int]) -> bool:
    try:
        assert ra.process_command(bank, transfer, once=once).reply == transfer
    except ra.NotDone, ra.MaybeDone:
        return False
    return True


def stop_requests() -> dict[str, list[str]]:
    """Stop the client; return what it was answered, and the jobs and terms of this node."""
    CLOSING.set()
    reason = process.receive(Exit, where=lambda it: it.pid == CLIENT[2], timeout=TIMEOUT)
    assert reason.reason == "normal", reason
    supervisor.terminate_child("shop", cron.Cron.child_spec({"crontab": []}).id)
    if CLIENT[1] == "raft":
        gen_server.stop("auditor")
    return ANSWERED | {what: HEARD.get(what, []) for what in ("slots", "reminded", "terms")}


def close_shop() -> None:
    """Stop the tree, so that the carts of this node move to the others."""
    supervisor.stop("shop")


def hears(lives: list[str]) -> None:
    """Wait until each subsystem has brought something new from each of these clients."""
    before = {what: len(heard) for what, heard in HEARD.items()}

    def all_of_them(origins) -> bool:
        assert {origin.partition("#")[0] for origin in origins} >= {*lives}
        return True

    for what in ("news", "orders", "joins", "registered"):
        eventually(lambda w=what: all_of_them(HEARD.get(w, [])[before.get(w, 0) :]), TIMEOUT)
    visitors = presence.list_("visitors", "all")
    assert all_of_them(origin_of(one["metas"][0]) for one in visitors.values())
    values = registry.select(
        "users", [((registry.ANY, registry.ANY, registry.Var(1)), [], registry.Var(1))]
    )
    assert all_of_them(map(origin_of, values))
    assert [registry.meta("users", life) for life in lives] == [*map(Item, lives)]


def await_slots() -> None:
    """Wait for a further run of the crontab's entry and of the stored one, on any node."""
    runs = {name: cron.last_run(name) for name in ("tick", "tock")}
    until(lambda: all(cron.last_run(name) != run for name, run in runs.items()), TIMEOUT)


def in_carts(lives: list[str]) -> list[str]:
    """The items in the carts that these runs of nodes have started, wherever the carts run."""

    def basket(owner: str) -> Basket | None:
        try:
            return gen_server.call(cart(owner), None)
        except CallExit:
            return None

    owners = [f"{life}/{number}" for life in lives for number in range(CARTS)]
    baskets = [eventually(lambda owner=owner: basket(owner), TIMEOUT) for owner in owners]
    assert [one.owner for one in baskets] == owners
    assert {row.modules for row in dynamic_supervisor.which_children("carts")} == {(Cart,)}
    return [origin_of(item) for one in baskets for item in one.items]


def in_books() -> list[str]:
    """The transfers of the bank; this node's member, if it has one, must have the same."""
    answer = ra.consistent_query(CLIENT[0], books, timeout=TIMEOUT)
    if At("bank", node.self_()) in CLIENT[0]:
        own = ra.local_query("bank", books, index=answer.applied, timeout=TIMEOUT).value
        assert own.transfers[: len(answer.value.transfers)] == answer.value.transfers
    return [origin_of(one.item) for one in answer.value.transfers]


# Pubsub and presence alone.


def open_news() -> None:
    children = [(PubSub, {"name": "news"}), (Listener, None), (Visitors, {"name": "visitors"})]
    supervisor.start_link(children, strategy="one_for_one")


def exchange_news(names: list[str]) -> None:
    """Join, broadcast and leave, and see each of these nodes do the same."""
    me = node.self_()
    presence.track("visitors", self_pid(), "all", me, Item(me))
    eventually(lambda: {*HEARD.get("joins", [])} == {*names}, TIMEOUT)
    # A broadcast reaches only the nodes whose pubsub this one has found, maybe after presence.
    eventually(lambda: len(pg.get_members("servers", scope="news.Servers")) == len(names), TIMEOUT)
    pubsub.broadcast("news", "all", Item(me))
    eventually(lambda: sorted(HEARD.get("news", [])) == names, TIMEOUT)
    presence.untrack("visitors", self_pid(), "all", me)
    eventually(lambda: not presence.list_("visitors", "all"), TIMEOUT)


# Elections.


class Warmer(Leader):
    def init(self, arg):
        return Ok(None)


def chosen(kind: str, name: str, where: str) -> Any:
    """The election of a store that a test has started."""
    match kind:
        case "raft":
            return ra.Raft(name, ttl=2.0)
        case "postgres":
            return election.Postgres(name, where, ttl=2.0)
        case "etcd":
            return election.Etcd(name, where, ttl=2.0)
        case "consul":
            return election.Consul(name, where, ttl=2.0)
        case "redis":
            return election.Redis(name, where, ttl=2.0)
        case "mariadb":
            return election.MySQL(name, where, ttl=2.0)
        case "sqlite":
            return election.in_database(name, f"sqlite:///{where}", ttl=2.0)
        case "sqlite with schema":
            return election.in_database(name, f"sqlite:///{where}", ttl=2.0, schema="tenant")
        case "django":
            from django.conf import settings

            from otpy.django import DatabaseElection

            if not settings.configured:
                database = {"ENGINE": "django.db.backends.sqlite3"}
                settings.configure(DATABASES={"default": database})
            settings.DATABASES["default"]["NAME"] = where
            return DatabaseElection(name, ttl=2.0)
        case _:
            return election.KubernetesLease(name, server=where, ttl=2)


def stand(kind: str, name: str, where: str) -> None:
    """Start a candidate, which runs until ``withdraw``."""

    class Candidate(Warmer, election=chosen(kind, name, where)):
        def elected(self, state, lease):
            hear(name, [lease.token])

    gen_server.start(Candidate, None, name=name)


def withdraw(name: str) -> None:
    gen_server.stop(name)


def elected(name: str) -> int:
    """Wait until this node's candidate leads; return its token."""
    eventually(lambda: HEARD.get(name), TIMEOUT)
    return HEARD[name].pop()


def leader(kind: str, name: str, where: str) -> str | None:
    """The node of the leader, as the store names it."""
    pid = election.leader(chosen(kind, name, where), timeout=TIMEOUT)
    return None if pid is None else pid.node
