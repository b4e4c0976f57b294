"""The proof that ``apply`` has changed nothing before it raised, which spares a rebuild."""

import importlib
import logging
import random
from collections import defaultdict, deque
from dataclasses import dataclass, field

import pytest

from otpy.ra._unchanged import Analysis

LOG = logging.getLogger("tests.unchanged")
CALLS = []


@dataclass
class Account:
    balance: int = 0
    history: list = field(default_factory=list)

    def require(self, amount):
        if amount > self.balance:
            raise ValueError(f"only {self.balance}")

    def withdraw(self, amount):
        self.require(amount)
        self.balance -= amount

    def get(self):
        return self.history.pop()

    @property
    def is_empty(self):
        return not self.history

    @property
    def next_id(self):
        self.balance += 1
        return self.balance

    @property
    def checked(self):
        self.balance += 1
        raise ValueError("a property that changes its object")


class Refused(Exception):
    def __init__(self, who):
        super().__init__(f"refused for {who}")
        self.who = who


class Careless(Exception):
    def __init__(self, state):
        state["list"].append(1)


@dataclass
class Child:
    parent: list

    def __post_init__(self):
        self.parent.append(1)


def new_state():
    return {
        "ann": 5,
        "account": Account(5, [1]),
        "queue": deque(),
        "list": [3, 1],
        "pair": ([], 1),
        "counts": defaultdict(int),
    }


def clean_unknown_command(state):
    match ("other", 1):
        case ("deposit", amount):
            state["ann"] += amount
        case _:
            raise ValueError("unknown command")


def clean_missing_key(state):
    state["nobody"] -= 1


def clean_check_first(state):
    who, amount = ("ann", 10)
    if who == "bob":
        state[who] = 0
        return
    if state.get(who, 0) < amount or who.startswith("x"):
        LOG.debug("%s has %d", who, len(state))
        raise ValueError(f"{who} has {state[who]}, of {sorted(state, key=lambda name: len(name))}")
    state[who] -= amount


def clean_empty_queue(state):
    state["ann"] = state["queue"].popleft()


def clean_method(state):
    account = state["account"]
    account.require(1)
    account.withdraw(10)


def clean_dispatch(state):
    {"missing": clean_missing_key}["missing"](state)


def clean_copy(state):
    new = dict(state)
    total = 0
    new["ann"] = Account(1)
    for number in state["list"]:
        total += number
    CALLS.append(total)
    return {**new, "bob": 1 / 0}


def clean_caught(state):
    try:
        found = state["nobody"]
    except KeyError:
        raise LookupError("nobody") from None
    state["ann"] = found


def clean_wrong_type(state):
    state["ann"] += "one"


def clean_own_exception(state):
    if not state["account"].is_empty:
        raise Refused("ann")


def dirty_own_exception(state):
    raise Careless(state)


def dirty_property_of_any_object(state):
    raise ValueError([one.next_id for one in [state["account"]]])


def dirty_format(state):
    raise ValueError("{0[new]}".format(state["counts"]))  # noqa: UP030


def dirty_sentinel(state):
    raise ValueError(list(iter(state["list"].pop, 3)))


def dirty_store(state):
    state["ann"] = 0
    raise ValueError


def dirty_branch(state):
    if "bob" not in state:
        state["bob"] = 0
    raise ValueError


def dirty_earlier_round(state):
    for who in ("ann", "nobody"):
        state[who] -= 1


def dirty_comprehension(state):
    return [state["list"].pop() for _ in range(3)]


def dirty_defaultdict(state):
    if state["counts"]["new"] < 1:
        raise ValueError


def dirty_defaultdict_operator(state):
    state["counts"]["new"] += 1 / 0


def dirty_method_named_get(state):
    state["account"].get()
    raise ValueError


def dirty_rebound(state):
    one = state["account"]
    one.get()
    one = state
    raise ValueError(one)


def dirty_helper(state):
    state["account"].withdraw(1)
    state["account"].withdraw(10)


def dirty_argument(state):
    int(state["list"].pop(), state.pop("ann"))


def dirty_handler(state):
    try:
        state["nobody"]
    except KeyError:
        del state["ann"]
        raise


def dirty_finally(state):
    try:
        raise ValueError
    finally:
        state.clear()


def dirty_caught_branch(state):
    try:
        if state:
            state["ann"] = 0
            raise KeyError
    except KeyError:
        pass
    raise ValueError


def dirty_guard(state):
    match 1:
        case 1 if not state.pop("ann"):
            pass
        case _:
            raise ValueError


def dirty_alias(state):
    items = state["list"]
    items += [1]
    raise ValueError


def dirty_tuple(state):
    state["pair"][0] += [1]


def dirty_two_targets(state):
    state["ann"], state["list"][9] = 0, 0


def dirty_chained_targets(state):
    state["ann"] = state["list"][9] = 0


def dirty_partial_update(state):
    state.update((name, 1 / number) for name, number in (("x", 1), ("y", 0)))


def dirty_key_function(state):
    sorted(["ann", "nobody"], key=state.pop)


def dirty_constructor(state):
    Child(state["list"])
    raise ValueError


def dirty_property(state):
    return state["account"].checked


def dirty_inner_of_copy(state):
    new = dict(state)
    new["list"].append(1)
    raise ValueError


def dirty_closure(state):
    def change():
        state["ann"] = 0

    change()
    raise ValueError


def dirty_walrus(state):
    if (found := state.pop("ann")) > 1:
        raise ValueError(found)


def proven(function, state):
    try:
        function(state)
    except Exception as error:  # noqa: BLE001
        return Analysis()(error)
    return None


def named(prefix):
    return [function for name, function in globals().items() if name.startswith(prefix)]


@pytest.mark.parametrize("function", named("clean_"))
def test_a_failure_before_any_change_is_recognised(function):
    assert proven(function, new_state()) is True


@pytest.mark.parametrize("function", named("dirty_"))
def test_a_change_before_the_failure_is_never_missed(function):
    state = new_state()
    assert proven(function, state) is False
    assert state != new_state()


def module_of(tmp_path, monkeypatch, name, source):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / f"{name}.py").write_text(source)
    importlib.invalidate_caches()
    return importlib.import_module(name)


def test_a_source_that_was_replaced_after_the_import_proves_nothing(tmp_path, monkeypatch):
    source = "def apply(state):\n    state.clear()\n    raise ValueError\n"
    module = module_of(tmp_path, monkeypatch, "replaced_machine", source)
    (tmp_path / "replaced_machine.py").write_text(source.replace("clear", "items"))
    assert proven(module.apply, new_state()) is False


def test_an_operator_that_changes_its_object_is_a_doubt(tmp_path, monkeypatch):
    source = (
        "import dataclasses\n@dataclasses.dataclass\nclass Cache:\n    hits: int = 0\n"
        "    def __contains__(self, key):\n        self.hits += 1\n"
        "def apply(state):\n    raise ValueError(1 in state)\n"
    )
    module = module_of(tmp_path, monkeypatch, "counting_machine", source)
    assert proven(module.apply, module.Cache()) is False


SIMPLE = [
    *("state[key] += 1", "state[key] = 0", "del state[key]", "x = state[key]", "state.pop(key)"),
    *("x = state.get(key)", "x = state['list']", "x.append(1)", "x += [1]", "x = []", "x[0]"),
    *("x = state['counts']", "x[key]", "key = 'ann'", "key = 'nobody'", "state['account'].get()"),
    *("state['account'].withdraw(3)", "raise ValueError", "return", "len(x)", "x.clear()", "raise"),
]
COMPOUND = [
    ("if key in state:", "else:"),
    ("if not x:", "elif state.get(key):"),
    ("for key in ('ann', 'nobody'):", "else:"),
    ("try:", "except Exception:"),
    ("try:", "finally:"),
]


def random_block(dice, depth):
    lines = []
    for _ in range(dice.randint(1, 3)):
        if depth and dice.random() < 0.4:
            for head in dice.choice(COMPOUND):
                lines += [head, *(f"    {line}" for line in random_block(dice, depth - 1))]
        else:
            lines.append(dice.choice(SIMPLE))
    return lines


@pytest.mark.second_tier
def test_no_random_function_is_taken_for_harmless_after_a_change(tmp_path, monkeypatch):
    dice, proofs = random.Random(1), 0
    for number in range(150):
        source = "".join(
            f"def f{one}(state, key, x):\n    " + "\n    ".join(random_block(dice, 2)) + "\n"
            for one in range(5)
        )
        module = module_of(tmp_path, monkeypatch, f"random_machine_{number}", source)
        for one in range(5):
            state, key = new_state(), dice.choice(["ann", "nobody"])
            function = getattr(module, f"f{one}")
            try:
                function(state, key, None)
            except Exception as error:  # noqa: BLE001
                if Analysis()(error):
                    proofs += 1
                    assert state == new_state(), f"f{one} with {key!r} in\n{source}"
    assert proofs > 100
