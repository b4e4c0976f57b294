"""A program that uses every subsystem with its own dataclasses, on a node of ``mixed_node``.

It uses only names that the latest release has. ``open_shop`` starts its tree and a client that
makes requests until ``close_shop``. The other functions check one subsystem each.
"""

import itertools
import threading
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field, make_dataclass
from typing import Any

from otpy import (
    At,
    CallExit,
    CallTimeout,
    Exit,
    GenServer,
    GenStage,
    Leader,
    NotRegistered,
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

TIMEOUT = 30.0  # seconds
TIMINGS = ra.Timings(snapshot_entries=40, kept_entries=5)  # members compare their states often
ROUND_PAUSE = 0.2  # seconds between two rounds of the client
CARTS = 3  # that each node starts
# By what was heard: "news", "orders", "joins", "registered" or "slots".
HEARD: dict[str, list[Any]] = {}
ANSWERED: dict[str, list[str]] = {"transfers": [], "items": []}  # what the client was told is done
CLOSING = threading.Event()
CLIENT: list[Any] = []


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


def open_shop(folder: str, names: list[str], members: list[str], ledger: str) -> None:
    """Start the tree. ``names`` are all nodes that there will be, ``members`` those with Raft."""
    children = [
        (PubSub, {"name": "news"}),
        (Listener, None),
        (Visitors, {"name": "visitors"}),
        (registry.Registry, {"name": "users", "listeners": ["listener"]}),
        (dynamic_supervisor.DynamicSupervisor, {"name": "carts"}),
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


def start_requests(life: str) -> None:
    """Start cron, this node's carts and the client. ``life`` names this run of the node."""
    bank, ledger = CLIENT
    crontab = [("* * * * * *", job, {"name": "tick"})]
    supervisor.start_child("shop", (cron.Cron, {"crontab": crontab, "ledger": ledger}))
    for number in range(CARTS):
        basket = Basket(f"{life}/{number}", [Item("first")])
        dynamic_supervisor.start_child("carts", (Cart, basket))
    registry.put_meta("users", life, Item(life))
    CLIENT.append(process.spawn_link(client, bank, life))


def client(bank: list[At], life: str) -> None:
    me = node.self_()
    registry.register("users", life, Item(life))
    presence.track("visitors", self_pid(), "all", life, Item(life))
    for number in itertools.count(1):
        if CLOSING.is_set():
            return
        item = Item(f"{life}#{number}")
        transfer = Transfer(me, "bank", item)
        eventually(lambda t=transfer, n=number: transferred(bank, t, (life, n)), TIMEOUT)
        ANSWERED["transfers"].append(item.origin)
        try:
            gen_server.call(cart(f"{life}/{number % CARTS}"), item)
            ANSWERED["items"].append(item.origin)
        except (CallExit, CallTimeout):
            pass  # the cart is moving
        registry.update_value("users", life, lambda _, item=item: item)
        presence.update("visitors", self_pid(), "all", life, item)
        pubsub.broadcast("news", "all", item)
        gen_stage.cast("orders", [Transfer(me, to, item) for to in [me, *node.list_()]])
        process.sleep(ROUND_PAUSE)


def transferred(bank: list[At], transfer: Transfer, once: tuple[str, int]) -> bool:
    try:
        assert ra.process_command(bank, transfer, once=once).reply == transfer
    except (ra.NotDone, ra.MaybeDone):
        return False
    return True


def stop_requests() -> dict[str, list[str]]:
    """Stop the client; return what it was answered, and the slots that ran here."""
    CLOSING.set()
    reason = process.receive(Exit, where=lambda it: it.pid == CLIENT[2], timeout=TIMEOUT)
    assert reason.reason == "normal", reason
    supervisor.terminate_child("shop", cron.Cron.child_spec({"crontab": []}).id)
    return {**ANSWERED, "slots": HEARD.get("slots", [])}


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
    last = cron.last_run("tick")
    eventually(lambda: cron.last_run("tick") != last, TIMEOUT)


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
        case _:
            return election.KubernetesLease(name, server=where, ttl=2)


def start_elections(folder: str, members: list[str] | None = None) -> None:
    """Start Raft, and with ``members`` the cluster of elections."""
    ra.start_link(f"{folder}/raft-{node.self_()}")
    if members:
        ra.start_cluster("elections", ra.Elections, members)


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
    pid = election.leader(chosen(kind, name, where))
    return None if pid is None else pid.node


# Values that the latest release cannot read, or reads by position.


def open_horde() -> None:
    children = [
        (Recorder, None),
        (registry.Registry, {"name": "users", "listeners": ["recorder"]}),
        (dynamic_supervisor.DynamicSupervisor, {"name": "carts"}),
    ]
    supervisor.start_link(children, strategy="one_for_one", name="shop")


class Recorder(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="recorder")

    def init(self, arg):
        return Ok(None)

    def handle_info(self, message, state):
        hear("keys", [message[2]])


def in_horde(names: list[str]) -> None:
    eventually(lambda: dynamic_supervisor.members("carts") == names, TIMEOUT)


def use_deques() -> None:
    """Register a deque, and put one into a cart of this node."""
    registry.register("users", "queue", deque([1]))
    dynamic_supervisor.start_child("carts", (Cart, Basket("ann")), node=node.self_())
    gen_server.call(cart("ann"), deque([2]))


def value_of(key: str) -> str:
    """The value of a key, once the listener has heard of it."""
    eventually(lambda: key in HEARD.get("keys", []), TIMEOUT)
    return repr(registry.lookup("users", key)[0][1])


def items_of(owner: str) -> str:
    eventually(lambda: registry.lookup(cart(owner)), TIMEOUT)
    return repr(gen_server.call(cart(owner), None).items)


def put_transfer() -> None:
    registry.put_meta("users", "transfer", Transfer("ann", "bob", Item("tea")))


def swap_fields() -> None:
    """Replace ``Transfer`` as a later release of the program might."""
    fields = ["payee", "payer", "item"]
    globals()["Transfer"] = make_dataclass("Transfer", fields)
    Transfer.__module__ = __name__


def payer() -> str:
    def transfer() -> Any:
        with suppress(NotRegistered):
            return registry.meta("users", "transfer")

    return eventually(transfer, TIMEOUT).payer
