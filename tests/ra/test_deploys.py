"""New releases of a machine and of its classes, on nodes that are OS processes."""

import re

import pytest

from otpy.testing import eventually
from tests.helpers.releases import LATEST, RELEASES
from tests.helpers.waiting import until
from tests.ra.programs import programs  # noqa: F401 - a fixture

# ruff: noqa: F811

BANK = """
from otpy import ra

class Shop(ra.Machine):
    def init(self, config):
        return {}

    def apply(self, meta, command, state):
        match command:
            case ("deposit", who, amount):
                state[who] = state.get(who, 0) + amount
            # more
            case _:
                raise ValueError("unknown command")
        return state, state[who]
"""
WITHDRAWING = BANK.replace("# more", 'case ("withdraw", who, amount): state[who] -= amount')
DEPOSIT, WITHDRAW = '("deposit", "ann", 100)', '("withdraw", "ann", 70)'
# On a busy machine the caller repeats its command, and that entry says that it has succeeded.
KEEPS_THE_ANSWER = r"ra\.fail_command\('shop', \d+\)|has succeeded on the leader"


@pytest.mark.always
def test_old_members_stop_at_a_new_command_and_go_on_with_the_new_code(programs):
    programs.start("a", WITHDRAWING)
    programs.start("bc", BANK)
    programs.found()
    programs.lead("b")
    programs.command("a", DEPOSIT)
    assert programs.command("a", WITHDRAW)["error"] == "CommandFailed"
    assert programs.query("a") == {"ann": 100}
    programs.lead("a")
    assert programs.command("a", WITHDRAW) == 30
    for name in "bc":
        assert "unknown command" in programs.query(name)["text"]
        assert "has succeeded on the leader" in programs.problems(name)
        eventually(lambda name=name: "has stopped at the entry" in programs.log(name))
    assert programs.command("b", DEPOSIT) == 130
    programs.deploy("b", WITHDRAWING, kill=True)
    programs.deploy("c", WITHDRAWING)
    for name in "abc":
        programs.awaits(name, {"ann": 130})
        assert not programs.problems(name)


def test_a_replay_under_other_code_has_the_results_that_were_answered(programs):
    programs.start("a", BANK)
    programs.found("a")
    programs.command("a", DEPOSIT)
    assert programs.command("a", WITHDRAW)["error"] == "CommandFailed"
    programs.deploy("a", WITHDRAWING, kill=True)
    assert programs.command("a", WITHDRAW) == 30
    programs.deploy("a", BANK, kill=True)
    assert re.search(KEEPS_THE_ANSWER, eventually(lambda: programs.problems("a")))
    assert programs.query("a")["error"] == "NotDone"
    programs.deploy("a", WITHDRAWING, kill=True)
    programs.awaits("a", {"ann": 30})


PLANS = """
from otpy import ra

PRICES = {"basic": 5}

class Shop(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, plan, orders):
        assert order(orders, plan), "unknown plan"
        return orders, orders

def order(orders, plan):
    orders.append(plan)
    return plan in PRICES
"""


def test_a_release_that_differs_only_in_a_dict_does_not_fail_an_answered_command(programs):
    with_gold = PLANS.replace('"basic": 5', '"basic": 5, "gold": 9')
    programs.start("a", with_gold)
    programs.found("a")
    assert programs.command("a", "'silver'")["error"] == "CommandFailed"
    assert programs.command("a", "'gold'") == ["gold"], "the failed assert has changed nothing"
    programs.deploy("a", PLANS, kill=True)
    assert re.search(KEEPS_THE_ANSWER, eventually(lambda: programs.problems("a")))
    programs.deploy("a", with_gold, kill=True)
    programs.awaits("a", ["gold"])


IGNORING = """
from dataclasses import dataclass
from otpy import ra

@dataclass
class Account:
    cents: int = 0

class Shop(ra.Machine):
    def init(self, config):
        return Account()

    def apply(self, meta, command, state):
        if command == "deposit":
            state.cents += 1
            return state, "done"
        # more
        return state, "unknown command"
"""


@pytest.mark.parametrize(("field", "account"), [("cents", [12, 0]), ("bonus", [2, 10])])
def test_an_answered_command_survives_a_majority_that_has_ignored_it(programs, field, account):
    newer = IGNORING.replace("cents: int = 0", "cents: int = 0\n    bonus: int = 0").replace(
        "# more", f"if command == 'bonus': state.{field} += 10; return state, 'credited'"
    )
    programs.start("a", newer)
    programs.start("bc", IGNORING)
    programs.found()
    programs.lead("a")
    assert programs.command("a", "'bonus'") == "credited"
    if field == "cents":  # which the old members have, too
        programs.awaits("b", 10, "state.cents")
    programs.lead("b")
    programs.command("a", "'deposit'")
    if field == "bonus":  # wait for the comparison after the deposit; docs/raft.md states the limit
        programs.awaits("a", 1, "state.cents")
        compared = "node.own(ra.Members).table['shop'].applier"
        unconfirmed = f"__import__('otpy').sys.get_state({compared}).replicated.unconfirmed"
        eventually(lambda: programs.ask("a", f"not {unconfirmed}"))
    programs.deploy("cb", newer)
    programs.command("a", "'deposit'")
    for name in "bca":
        programs.awaits(name, account, "[state.cents, state.bonus]")
        assert not programs.problems(name)
    assert "differs" not in programs.log("a")


COUNTER = """
from otpy import ra

class Shop(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, None
"""
VERSION_1 = (
    COUNTER.replace("class Shop", "class Before")
    + """
class Shop(Before):
    version = 1

    @classmethod
    def which_module(cls, version):
        return Before

    def init(self, config):
        return {"total": 0}

    def apply(self, meta, command, state):
        if isinstance(command, ra.NewVersion):
            return {"total": state}, None
        return {"total": state["total"] + command}, None
"""
)


def test_ra_39_an_old_log_begins_with_its_own_init_and_a_failed_conversion_costs_nothing(programs):
    programs.start("a", COUNTER)
    programs.found("a")
    programs.command("a", 5)
    programs.deploy("a", VERSION_1.replace('{"total": state}', '{"total": sate}'), kill=True)
    assert "NameError" in eventually(lambda: programs.problems("a", "raft_version"))
    programs.command("a", 5)
    assert programs.query("a") == 10
    programs.deploy("a", VERSION_1, kill=True)
    programs.awaits("a", {"total": 10})
    assert not programs.problems("a", "raft_version")


ORDERS = """
import itertools
from dataclasses import dataclass
from otpy import At, process, ra

@dataclass
class Order:
    quantity: int
    cents: int

class Shop(ra.Machine):
    def init(self, config):
        return [config]

    def apply(self, meta, command, state):
        if command == "refuse":
            raise ValueError("as told")
        state.append(command)
        return state, command

def plain(state):
    return [[one.quantity, one.cents] for one in state]

def send(members, numbers, answered):
    for number in numbers:
        order = Order(quantity=number, cents=995)
        while True:
            try:
                if number % 5:
                    reply = ra.process_command(members, order, once=("me", number)).reply
                    answered.append(number if reply == order else "wrong")
                else:
                    ra.process_command(members, "refuse", once=("me", number))
            except ra.CommandFailed:
                pass
            except ra.RaftError:
                continue
            break
        process.sleep(0.01)

ANSWERED, GOING = [], [True]

def start_client():
    members = [At("shop", f"{name}@127.0.0.1") for name in "abc"]
    numbers = itertools.takewhile(lambda _: GOING, itertools.count(1))
    GOING.append(process.spawn(send, members, numbers, ANSWERED))

def stop_client():
    pid = GOING.pop()
    GOING.clear()
    process.monitor(pid)
    process.receive()
    return ANSWERED
"""
SWAPPED = ORDERS.replace("quantity: int\n    cents: int", "cents: int\n    quantity: int")
WITH_NOTE = SWAPPED.replace("quantity: int\n", "quantity: int\n    note: str = ''\n")
FIRST = "shop.Order(quantity=0, cents=995)"
ORDER = "ra.process_command('shop', shop.Order(quantity=2, cents=5{}), timeout=30.0).reply.cents"


def test_a_class_changes_in_a_rolling_deploy_and_no_value_is_wrong_or_lost(programs):
    programs.start("a", WITH_NOTE)
    programs.start("bc", ORDERS)
    programs.found(config=FIRST)
    programs.lead("b")
    assert programs.ask("a", ORDER.format("")) == 5
    assert "note" in programs.ask("a", ORDER.format(", note='x'"))["text"]
    programs.lead("a")
    assert programs.ask("b", ORDER.format("")) == 5
    orders = [[0, 995], [2, 5], [2, 5]]
    for name in "abc":
        assert programs.query(name, "shop.plain(state)") == orders
    assert programs.ask("a", ORDER.format(", note='x'")) == 5
    assert "note" in eventually(lambda: programs.problems("b"))
    programs.deploy("bc", WITH_NOTE)
    for name in "abc":
        programs.awaits(name, ["", "", "", "x"], "[one.note for one in state]")
        assert "differs" not in programs.log(name)


OFTEN = """
from otpy import ra
ra.Timings = type("Timings", (ra.Timings,), {"__annotations__": {"snapshot_entries": int},
                                             "snapshot_entries": 10})
"""


def test_a_cluster_of_a_release_is_upgraded_under_traffic(programs):
    """The members take a snapshot every ten entries, and one is rolled back on the way."""

    def traffic():
        before = programs.ask("d", "len(shop.ANSWERED)")
        until(lambda: programs.ask("d", "len(shop.ANSWERED)") > before + 25)

    programs.start("abcd", ORDERS, LATEST, OFTEN)
    programs.found(config=FIRST)
    programs.ask("d", "shop.start_client()")
    for name, otpy in (("a", "current"), ("b", "current"), ("a", LATEST), ("c", "current")):
        traffic()
        programs.deploy(name, ORDERS, otpy=otpy, prelude=OFTEN)
        programs.lead(name)
    traffic()
    assert all(programs.metrics(name)["snapshot_index"] for name in "abc")
    programs.deploy("a", ORDERS, prelude=OFTEN)
    traffic()
    answered = programs.ask("d", "shop.stop_client()")
    orders = [[number, 995] for number in (0, *answered)]
    for name in "abc":
        programs.awaits(name, orders, "shop.plain(state)")
        assert "differs" not in programs.log(name)


def test_a_constant_in_the_state_stops_no_member_in_an_upgrade_from_a_release(programs):
    code = ORDERS.replace("cents: int\n", "cents: int\n    plan: object = None\n\nPLAN = {}\n")
    code = code.replace("append(command)", "append(Order(command.quantity, 995, PLAN))")
    applier = "__import__('otpy').sys.get_state(node.own(ra.Members).table['shop'].applier)"

    def compare_under(leader):
        def rounds():
            programs.lead(leader)
            # After a stall in one digest the leader would wait for a lull, which never comes here.
            programs.ask(leader, f"setattr({applier}.checks, 'digest_cost', 0.0)")
            return programs.ask(leader, f"{applier}.checks.round")

        before = rounds()
        until(lambda: rounds() > before + 1, 120.0)  # the second round ends the first

    programs.start("abcd", code, LATEST)
    programs.found(config=FIRST)
    programs.ask("d", "shop.start_client()")
    until(lambda: programs.ask("d", "len(shop.ANSWERED)") > 5)
    for name, leader in ("aa", "bc", "cb"):
        programs.deploy(name, code)
        compare_under(leader)
    orders = [[number, 995] for number in (0, *programs.ask("d", "shop.stop_client()"))]
    for name in "abc":
        programs.awaits(name, orders, "shop.plain(state)")
        assert "differs" not in programs.log(name)
        assert "differed" not in programs.log(name)


def test_entries_by_position_are_replaced_before_the_fields_can_change_places(programs):
    programs.start("a", ORDERS, RELEASES["0.2"])
    programs.found("a", FIRST)
    programs.ask("a", ORDER.format(""))
    programs.command("a", "'refuse'")
    programs.deploy("a", ORDERS, kill=True)
    eventually(lambda: programs.metrics("a")["snapshot_index"])
    assert programs.ask("a", ORDER.format("")) == 5
    programs.deploy("a", WITH_NOTE, kill=True)
    programs.awaits("a", [[0, 995], [2, 5], [2, 5]], "shop.plain(state)")
