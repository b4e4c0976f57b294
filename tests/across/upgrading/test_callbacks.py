"""The steps for mistakes in the classes of servers, and in the calls to them."""

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import step

CART = """
from otpy import *

class Cart(GenServer, name="cart"):
    def init(self, arg):
        return Ok([])

    @gen_server.request
    def add(self, items, item):
        items.append(item)
        return len(items)

supervisor.start_link([Cart])
print("reply:", gen_server.call("cart", Cart.add("tea")))
"""
BODY = "items.append(item)\n        return len(items)"
INIT = "    def init("
LAST_LINE = CART.splitlines()[-1]


def with_method(*lines):
    return edited(CART, (INIT, "".join(f"    {line}\n" for line in lines) + f"\n{INIT}"))


@pytest.mark.parametrize(
    ("body", "mended"),
    [
        (
            "items = [*items, item]; return len(items)",
            "items = [*items, item]; return Reply(1, items)",
        ),
        (
            "items = sorted(items); return len(items) + 1",
            "view = sorted(items); return len(view) + 1",
        ),
    ],
    ids=["lost", "harmless"],
)
@step("assigned-state", error="assigns to its parameter")
def test_an_assigned_state_is_returned_or_renamed(release, body, mended):
    release.breaks(edited(CART, (BODY, body)), prints="reply: 1")
    release.runs(edited(CART, (BODY, mended)), prints="reply: 1")


@step("assigned-state", error="assigns to its parameter")
def test_a_number_that_a_request_increases_is_returned(release):
    counting = edited(CART, ("Ok([])", "Ok(0)"), (BODY, "items += 1\n        return items"))
    release.breaks(counting, prints="reply: 1")
    release.runs(edited(counting, ("return items", "return Reply(items, items)")), "reply: 1")


@step("discarded-result", error="throws it away")
def test_a_request_is_sent(release):
    release.breaks(edited(CART, (LAST_LINE, f'Cart.add("milk")\n{LAST_LINE}')), prints="reply: 1")
    sent = f'gen_server.cast("cart", Cart.add("milk"))\n{LAST_LINE}'
    release.runs(edited(CART, (LAST_LINE, sent)), prints="reply: 2")


@step("discarded-result", error="throws it away")
def test_a_result_is_returned(release):
    release.breaks(edited(CART, (BODY, "Reply(1, [item])")), prints="reply: None")
    release.runs(edited(CART, (BODY, "return Reply(1, [item])")), prints="reply: 1")


@pytest.mark.parametrize(
    ("swapped", "right"),
    [
        ("handle_cast(self, state, request)", "handle_cast(self, request, state)"),
        ("handle_info(self, state, message)", "handle_info(self, message, state)"),
    ],
    ids=["cast", "info"],
)
@step(
    "swapped-parameters",
    error="has swapped its parameters",
    warning="seems to have swapped two parameters",
)
def test_the_state_is_the_last_parameter(release, swapped, right):
    release.breaks(with_method(f"def {swapped}: pass"), prints="reply: 1")
    release.runs(with_method(f"def {right}: pass"), prints="reply: 1")


@step("swapped-parameters", error="has swapped its parameters")
def test_the_parameters_of_handle_call_are_checked_too(release):
    release.breaks(with_method("def handle_call(self, state, from_, request): pass"), "reply: 1")
    release.runs(with_method("def handle_call(self, request, from_, state): pass"), "reply: 1")


@step("request-returns", error="which is only for init", warning="has returned Ok(...)")
def test_a_request_returns_its_reply_without_ok(release):
    release.breaks(edited(CART, ("return len(items)", "return Ok(len(items))")), "reply: Ok")
    release.runs(CART, prints="reply: 1")


@step("request-returns", error="returns a generator", warning="a generator")
def test_a_request_returns_a_list_instead_of_a_generator(release):
    lazy = edited(CART, ("return len(items)", "return (item for item in items)"))
    release.breaks(lazy, prints="reply: <generator")
    release.runs(edited(CART, ("return len(items)", "return items[:]")), prints="reply: ['tea']")


@pytest.mark.parametrize("every", ["60", "None"])
@step("missing-interval", error="the class has no interval", warning="the class has no interval")
def test_a_class_with_ticks_has_an_interval(release, every):
    ticking = with_method("def handle_tick(self, items): pass")
    release.breaks(ticking, prints="reply: 1")
    release.runs(edited(ticking, ('name="cart"', f'name="cart", every={every}')), "reply: 1")


@step(
    "misspelt-start-link",
    error="but a supervisor calls start_link",
    warning="is the name misspelt?",
)
def test_start_link_is_spelt_right(release):
    misspelt = with_method(
        "@classmethod",
        "def startlink(cls, arg):",
        '    return gen_server.start_link(cls, arg, name="cart")',
    )
    release.breaks(misspelt, prints="reply: 1")
    release.runs(edited(misspelt, ("startlink", "start_link")), prints="reply: 1")


DOOR = """
from otpy import GenStatem, gen_statem
from otpy.gen_statem import Ok

class Door(GenStatem):
    def callback_mode(self):
        return "state_functions"

    def init(self, arg):
        return Ok("locked", None)

    def locked(self, event, content, data):
        pass

gen_statem.start_link(Door, None)
print("started")
"""


@step(
    "callback-mode",
    error="defines callback_mode as a method",
    warning="defines callback_mode as a method",
)
def test_the_callback_mode_is_a_class_option(release):
    release.breaks(DOOR, prints="started")
    option = (
        '):\n    def callback_mode(self):\n        return "state_functions"\n',
        ', callback_mode="state_functions"):',
    )
    release.runs(edited(DOOR, option), prints="started")


LISTENER = """
from otpy import Backoff, Task, process, supervisor

def listen():
    process.receive()

supervisor.start_link([supervisor.child_spec((Task, listen), backoff=Backoff())])
print("started")
"""


@pytest.mark.parametrize("options", [', restart="permanent", backoff=Backoff()', ""])
@step(
    "unused-backoff",
    error="has backoff=, but is never restarted",
    warning="has backoff=, but is never restarted",
)
def test_a_child_with_a_backoff_is_restarted(release, options):
    release.breaks(LISTENER, prints="started")
    release.runs(edited(LISTENER, (", backoff=Backoff()", options)), prints="started")


IN_HORDE = (
    (', name="cart"', ""),
    ("[Cart]", '[horde.child_spec(name="shop")]'),
    ('gen_server.call("cart"', 'horde.call("shop", (Cart, 7)'),
)
IN_TEST = (("supervisor.start_link", "Cart.save_state = None\nsupervisor.start_link"),)


@pytest.mark.parametrize("remedy", [IN_HORDE, IN_TEST], ids=["horde", "test"])
@step("unused-callback", error="has save_state, but", warning="has save_state, but")
def test_a_server_that_saves_its_state_runs_in_a_horde(release, remedy):
    saving = with_method(
        "def load_state(self, key): return None",
        "def save_state(self, key, items, version): return True",
    )
    release.breaks(saving, prints="reply: 1")
    release.runs(edited(saving, *remedy), prints="reply: 1")


@step(
    "wrong-kind-of-name",
    error="so use that instead of the class",
    warning="a cast to ... was dropped",
)
def test_a_cast_uses_the_kind_of_name_that_the_server_has(release):
    cast = edited(CART, (LAST_LINE, f'gen_server.cast("cart", Cart.add("milk"))\n{LAST_LINE}'))
    release.breaks(edited(cast, ('cast("cart"', "cast(Cart")), prints="reply: 1")
    release.runs(cast, prints="reply: 2")


@step("proxy-call", error="AttributeError", warning="which is not a request")
def test_a_proxy_calls_only_requests(release):
    pytest.importorskip("pykka")
    plain = edited(
        with_method("def fill(self, items): items.append('milk')"),
        (LAST_LINE, f'actor_ref("cart").proxy().fill()\n{LAST_LINE}'),
        ("from otpy import *", "from otpy import *\nfrom otpy import actor_ref"),
    )
    release.breaks(plain, prints="reply: 1")
    release.runs(edited(plain, ("def fill", "@gen_server.request\n    def fill")), "reply: 2")


NEXT_RELEASE = """
class NextCart(GenServer):
    @gen_server.request
    def add(self, items, item, gift=False):
        pass

print("reply:", gen_server.call("cart", NextCart.add("tea", gift=True)))
"""


@step("unknown-argument", error="takes no argument", warning="on this node, and runs without it")
def test_a_parameter_is_deployed_before_it_is_passed(release):
    early = edited(CART, (LAST_LINE, NEXT_RELEASE))
    release.breaks(early, prints="reply: 1")
    release.runs(edited(early, ("items, item):", "items, item, gift=False):")), prints="reply: 1")
