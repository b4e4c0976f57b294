"""Rows about saved tasks that share one node, with thread keys and PostgreSQL.

CPU times are those of the node, without the database.
"""

import time
from contextlib import ExitStack, closing, contextmanager
from functools import partial, wraps
from importlib import import_module
from uuid import uuid4

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import at_once, worker

OURS = "otpy"
PLACES = 100  # the default of ``max_running_tasks``
MAIL_TIME = 0.5  # seconds
SLOW_TIME = 5.0  # seconds for each task of the backlog


@contextmanager
def _shop(server):
    """Give a node that has a database of its own, and has not started its horde yet."""
    database = f"shop{uuid4().hex}"
    server.sql(f"CREATE DATABASE {database}")
    with worker("task_queues_ends:Shop", server.url(database=database)) as node:
        yield node


def _with_shops(row):
    """Give a row a function that starts a node."""

    @wraps(row)
    def measure(plan: Plan) -> list[Figure]:
        postgres = import_module("tests.helpers.servers.postgres")
        if postgres.MISSING:
            return [Figure(row.__name__, OURS, "s", skipped=postgres.MISSING)]
        with closing(postgres.Server(settings=postgres.DEFAULTS)) as server:
            return row(plan, partial(_shop, server))

    return measure


@_with_shops
def payment(plan: Plan, shop) -> list[Figure]:
    """The time until a payment begins, just after 1,000 keys have started ten mails each."""
    with shop() as node:
        node.do("open", {})
        node.do("send", plan.count(1000), "mails", 10, MAIL_TIME)
        node.do("let_mails_pass")
        time.sleep(plan.hold)
        node.do("send", 1, "payment")
        made = figures("payment behind mails", "s", {OURS: [node.do("delay", "payment")]})
    judge(made, OURS, Reach("<= one mail's time", MAIL_TIME))
    return made


@_with_shops
def backlog(plan: Plan, shop) -> list[Figure]:
    """A node starts on a table full of overdue tasks, and gets calls for a minute."""
    seconds = 6 * plan.rest
    made = []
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
            made.append(Figure(f"backlog, {what}", OURS, unit, skipped="it has not begun"))
        else:
            made += figures(f"backlog, {what}", unit, {OURS: [value]})
    reaches = {"running keys": Reach("<= 1,200", 1200), "failed calls": Reach("none", 0)}
    for what, reach in reaches.items():
        judge([one for one in made if one.row == f"backlog, {what}"], OURS, reach)
    return made


@_with_shops
def waiting(plan: Plan, shop) -> list[Figure]:
    """The CPU of a node whose places are all taken, with and without 1,000 tasks that wait.

    Each task has a key of its own, which keeps running. The running tasks renew their leases.
    """
    none_waiting = f"{OURS}, none waiting"
    loads = {f"{OURS}, idle": 0, none_waiting: PLACES, OURS: PLACES + plan.count(1000)}
    with ExitStack() as stack:
        nodes = {}
        for name, count in loads.items():
            node = nodes[name] = stack.enter_context(shop())
            node.do("open", {})
            node.do("send", count, "mails", 1, MAIL_TIME)
        time.sleep(plan.rest)
        taken = at_once(partial(node.do, "cores", 6 * plan.rest) for node in nodes.values())
    cores = dict(zip(nodes, taken, strict=True))
    whole = figures("waiting tasks, node", "core", {name: [one] for name, one in cores.items()})
    made = figures("waiting tasks, added", "core", {OURS: [cores[OURS] - cores[none_waiting]]})
    judge(made, OURS, Reach("<= 1% of a core", 0.01))
    return whole + made


@_with_shops
def costs(plan: Plan, shop) -> list[Figure]:
    """The CPU time for quick work that a call starts, and for such work that is overdue."""

    def fresh(node, work):
        count = plan.count(200)
        used = node.do("cpu")
        node.do("send", count, work)
        return cost(node, work, count, used)

    def overdue(work, store, *args):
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
    with shop() as node:
        node.do("open", {})
        for row, work in {"task": "payment", "tell": "request", "alarm": "alarm"}.items():
            candidates = {OURS: partial(fresh, node, work)}
            alternate(candidates, 1)  # this starts the keys
            taken[row] = alternate(candidates, plan.rounds)
    if plan.extras:
        taken["overdue task"] = {OURS: [overdue("overdue payment", "store_payments")]}
        taken["overdue alarm"] = {OURS: [overdue("alarm", "store_alarms", -60)]}
    return [one for row, rounds in taken.items() for one in figures(f"{row}, CPU", "s", rounds)]
