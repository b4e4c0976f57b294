"""The steps for logs, metrics and the test kit's node."""

from tests.across.upgrading.steps import step

CRASH = """
import logging, sys
from otpy import CallExit, GenServer, Ok, gen_server

class Cart(GenServer):
    def init(self, arg):
        return Ok(["TEA".lower()])

    @gen_server.request
    def total(self, state):
        return 1 / 0

logging.basicConfig()
cart = gen_server.start(Cart, None)
{}
try:
    gen_server.call(cart, Cart.total(), 60)
except CallExit:
    pass
"""
FILTER = """
class Alerts(logging.Handler):
    def emit(self, record):
        report = getattr(record, "otpy_report", dict())
        if report.get("pid") == {} and record.exc_info:
            print("alert for", record.exc_info[0].__name__)

logging.getLogger("otpy").addHandler(Alerts())
"""


@step("crash-report", error="State: not shown")
def test_a_crash_report_shows_the_state_only_for_debugging(release):
    assert ("['tea']" in release.runs(CRASH.format(""))) == release.is_old
    release.runs(CRASH.format('logging.getLogger("otpy").setLevel("DEBUG")'), "['tea']")


@step("report-fields")
def test_a_filter_gets_the_text_of_a_pid(release):
    def alerts(pid):
        return "alert for ZeroDivisionError" in release.runs(CRASH.format(FILTER.format(pid)))

    assert alerts("cart") == release.is_old
    assert alerts("repr(cart)") != release.is_old
    assert alerts("cart or report.get('pid') == repr(cart)")


@step("command-labels")
def test_a_command_is_labelled_with_its_program(release):
    program = """
        from otpy import Command, Node, supervisor

        def show(name, data):
            print("label:", data["child"], end=".\\n")

        with Node().start() as node, node.attached():
            node.events.attach("labels", "child_started", show)
            commands = [(Command, ["sleep", seconds]) for seconds in ("600", "601")]
            supervisor.stop(supervisor.start_link([supervisor.child_spec({}), commands[1]]))
    """
    labels = ("sleep 600.", "sleep 601.") if release.is_old else ("sleep.", "sleep #2.")
    release.runs(program.format("commands[0]"), [f"label: {one}" for one in labels])
    release.runs(program.format('commands[0], id="nap"'), "label: nap.")


@step("patched-request", error=("NotHandled", "is patched"))
def test_a_request_method_cannot_be_patched(release):
    test = """
        from otpy import GenServer, gen_server

        class Order(GenServer):
            @gen_server.request
            def place(self, state):
                return "placed"

        def test_order(start_supervised, monkeypatch):
            request = Order.place()
            {}
            gen_server.call(start_supervised(Order), request)
    """
    command = ["-m", "pytest", "-p", "otpy.testing.plugin", "test_order.py"]
    release.variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    release.write("test_order.py", test.format("monkeypatch.setattr(Order, 'place', print)"))
    release.breaks(command, "1 passed")
    release.write("test_order.py", test.format(""))
    release.runs(command, "1 passed")


@step("orphan-grace")
def test_the_node_of_a_test_has_the_grace_of_production(release):
    test = "def test_grace(node):\n    {}\n    assert node.orphan_grace == 1"
    command = ["-m", "pytest", "-p", "otpy.testing.plugin", "test_grace.py"]
    release.variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    release.write("test_grace.py", test.format("pass"))
    release.breaks(command, "1 passed")
    release.write("test_grace.py", test.format("node.orphan_grace = 1"))
    release.runs(command, "1 passed")
