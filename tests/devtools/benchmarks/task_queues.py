"""Rows about saved tasks that share one node, with thread keys and PostgreSQL, beside release 0.5.

CPU times are those of the node, without the database.
"""

import tempfile
import time
from contextlib import ExitStack, closing, contextmanager
from functools import partial, wraps
from importlib import import_module
from pathlib import Path
from uuid import uuid4

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import at_once, worker
from tests.helpers.paths import ROOT
from tests.helpers.releases import RELEASES, NoHistory, unpack

OURS = "otpy"
RELEASED = "0.5"
PLACES = 100  # the default of ``max_running_tasks``
MAIL_TIME = 0.5  # seconds
SLOW_TIME = 5.0  # seconds for each task of the backlog


@contextmanager
def _shop(server, release: Path | None):
    """Give a node that has a database of its own, and has not started its horde yet."""
    database = f"shop{uuid4().hex}"
    server.sql(f"CREATE DATABASE {database}")
    with worker("task_queues_ends:Shop", server.url(database=database), release=release) as node:
        assert Path(node.do("source")).is_relative_to(release or ROOT)
        yield node


def _with_shops(row):
    """Give a row the functions that start a node, by the names of the candidates."""

    @wraps(row)
    def measure(plan: Plan) -> list[Figure]:
        postgres = import_module("tests.helpers.servers.postgres")
        if postgres.MISSING:
            return [Figure(row.__name__, OURS, "s", skipped=postgres.MISSING)]
        server = postgres.Server(settings=postgres.DEFAULTS)
        with closing(server), tempfile.TemporaryDirectory() as folder:
            shops = {OURS: partial(_shop, server, None)}
            if not plan.extras:
                return row(plan, shops)
            skipped = []
            try:
                shops[RELEASED] = partial(
                    _shop, server, unpack(Path(folder), "otpy", commit=RELEASES["0.5"])
                )
            except (NoHistory, FileNotFoundError) as error:
                skipped.append(Figure(row.__name__, RELEASED, "s", skipped=str(error)))
            return row(plan, shops) + skipped

    return measure


@_with_shops
def payment(plan: Plan, shops) -> list[Figure]:
    """The time until a payment begins, just after 1,000 keys have started ten mails each."""

    def delay(shop):
        with shop() as node:
            node.do("open", {})
            node.do("send", plan.count(1000), "mails", 10, MAIL_TIME)
            node.do("let_mails_pass")
            time.sleep(plan.hold)
            node.do("send", 1, "payment")
            return node.do("delay", "payment")

    made = figures("payment behind mails", "s", {name: [delay(x)] for name, x in shops.items()})
    judge(made, OURS, Reach("<= one mail's time", MAIL_TIME))
    return made


@_with_shops
def backlog(plan: Plan, shops) -> list[Figure]:
    """A node starts on a table full of overdue tasks, and gets calls for a minute."""
    seconds = 6 * plan.rest
    made = []
    for name, shop in shops.items():
        with shop() as node:
            node.do("store_mails", plan.crowd, SLOW_TIME)
            node.do("store_alarms", 1, seconds / 10)
            node.do("store_payments", 1)
            node.do("let_mails_pass")
            node.do("open", {"max_running_keys": 1000})
            most, calls, failed, slowest = node.do("serve", seconds)
            found = {
                ("running keys", "n"): most,
                ("calls", "n"): calls,
                ("failed calls", "n"): failed,
                ("slowest call", "s"): slowest,
                ("late alarm", "s"): node.do("delay", "alarm", 1, 0),
                ("late payment", "s"): node.do("delay", "overdue payment", 1, 0),
                ("CPU", "core"): node.do("cores", plan.rest),
                ("memory", "B"): node.do("memory"),
            }
        for (what, unit), value in found.items():
            if value is None:
                made.append(Figure(f"backlog, {what}", name, unit, skipped="it has not begun"))
            else:
                made += figures(f"backlog, {what}", unit, {name: [value]})
    reaches = {"running keys": Reach("<= 1,200", 1200), "failed calls": Reach("none", 0)}
    for what, reach in reaches.items():
        judge([one for one in made if one.row == f"backlog, {what}"], OURS, reach)
    return sorted(made, key=lambda one: one.row)


@_with_shops
def waiting(plan: Plan, shops) -> list[Figure]:
    """The CPU of a node whose places are all taken, with and without 1,000 tasks that wait.

    Each task has a key of its own, which keeps running. The running tasks renew their leases.
    """
    loads = {", idle": 0, ", none waiting": PLACES, "": PLACES + plan.count(1000)}
    with ExitStack() as stack:
        nodes = {}
        for name, shop in shops.items():
            for suffix, count in loads.items():
                node = nodes[name + suffix] = stack.enter_context(shop())
                node.do("open", {})
                node.do("send", count, "mails", 1, MAIL_TIME)
        time.sleep(plan.rest)
        taken = at_once(partial(node.do, "cores", 6 * plan.rest) for node in nodes.values())
    cores = dict(zip(nodes, taken, strict=True))
    whole = figures("waiting tasks, node", "core", {name: [one] for name, one in cores.items()})
    added = {name: [cores[name] - cores[f"{name}, none waiting"]] for name in shops}
    made = figures("waiting tasks, added", "core", added)
    judge(made, OURS, Reach("<= 1% of a core", 0.01))
    return whole + made


@_with_shops
def costs(plan: Plan, shops) -> list[Figure]:
    """The CPU time for quick work that a call starts, and for such work that is overdue."""

    def fresh(node, work):
        count = plan.count(200)
        used = node.do("cpu")
        node.do("send", count, work)
        return cost(node, work, count, used)

    def overdue(shop, work, store, *args):
        count = plan.count(5000)
        with shop() as node:
            node.do(store, count, *args)
            used = node.do("cpu")
            node.do("open", {"max_running_keys": 1000})
            return cost(node, work, count, used)

    def cost(node, work, count, used):
        assert node.do("delay", work, count) is not None
        time.sleep(plan.hold)  # the last saves count, too
        return (node.do("cpu") - used) / count

    taken = {}
    with ExitStack() as stack:
        nodes = {name: stack.enter_context(shop()) for name, shop in shops.items()}
        for node in nodes.values():
            node.do("open", {})
        for row, work in {"task": "payment", "tell": "request", "alarm": "alarm"}.items():
            candidates = {name: partial(fresh, node, work) for name, node in nodes.items()}
            alternate(candidates, 1)  # this starts the keys
            taken[row] = alternate(candidates, plan.rounds)
    overdue_loads = {
        "overdue task": ("overdue payment", "store_payments"),
        "overdue alarm": ("alarm", "store_alarms", -60),
    }
    for row, load in overdue_loads.items() if plan.extras else ():
        # A round is too long to repeat, so both run at once and meet the same disturbances.
        times = at_once(partial(overdue, shop, *load) for shop in shops.values())
        taken[row] = {name: [one] for name, one in zip(shops, times, strict=True)}
    made = []
    for row, rounds in taken.items():
        found = figures(f"{row}, CPU", "s", rounds)
        show_peer(found, OURS, RELEASED)
        made += found
    return made
