"""The steps for names that are gone, and for users' tests."""

import base64

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import OLD, step
from tests.helpers.releases import RELEASES, git, needing_history

FORMER_PATHS = {
    "behaviours.gen_server": "gen_server",
    "bridges.asgi": "asgi",
    "cluster.pg": "pg",
    "distribution.erpc": "erpc",
    "runtime.process": "process",
    "cluster.beam_global": "beam.global_",
    "cluster.beam_pg": "beam.pg",
    "horde.presence": "presence",
    "exporters.prometheus": "metrics",
    "exporters.tracer": "tracing",
}
IMPORTING = """
import importlib, sys

for path in sys.argv[1:]:
    try:
        print(path, "is", importlib.import_module(f"otpy.{path}").__name__)
    except ImportError as error:
        print(path, "raises", type(error).__name__)
"""


@step("former-paths", error="ModuleNotFoundError")
def test_each_former_path_has_a_present_one(release):
    pytest.importorskip("prometheus_client")
    pytest.importorskip("opentelemetry")
    output = release.runs(["-c", IMPORTING, *FORMER_PATHS, *FORMER_PATHS.values()]).splitlines()
    for former, present in FORMER_PATHS.items():
        outcome = f"is otpy.{present}" if release.is_old else "raises ModuleNotFoundError"
        assert f"{former} {outcome}" in output
        assert f"{present} is otpy.{present}" in output


LOADING = """
import pickle
from pathlib import Path

file = Path("value.pickle")
value = pickle.loads(file.read_bytes())
file.write_bytes(pickle.dumps(value))
print("loaded:", type(value).__name__)
"""


@pytest.mark.full_run
@step("oldest-pickles", error="ModuleNotFoundError")
def test_an_old_pickle_is_saved_again_with_the_release(releases):
    old, new = releases
    with needing_history():
        samples = git("show", f"{OLD}:tests/across/released/pickles/{RELEASES['0.2']}.txt")
    sample = dict(map(str.split, samples.decode().splitlines()))["otpy.distribution.rpc:BadRpc"]
    (new.folder / "value.pickle").write_bytes(base64.b64decode(sample))
    new.fails(LOADING)
    old.runs(LOADING, prints="loaded: BadRpc")
    new.runs(LOADING, prints="loaded: BadRpc")


@pytest.mark.parametrize(
    "attribute",
    [
        "GenServer.loop",
        "GenServer.survives_bad_reply",
        "Mailer.options",
        "cron.MemoryLedger().may_use",
        "gen_stage.PartitionDispatcher(2, hash).waits",
    ],
)
@step("undocumented-attributes", error="AttributeError")
def test_an_undocumented_attribute_is_gone(release, attribute):
    leader = "class Mailer(Leader, election=Global('mailer')): pass"
    release.breaks(f"from otpy import *\n{leader}\n{attribute}")


@step("testing-submodule", error="AttributeError")
def test_a_submodule_of_the_test_kit_needs_its_import(release):
    program = "import otpy.testing\nprint(otpy.testing.logs.capture_log.__name__)"
    release.breaks(program, prints="capture_log")
    release.runs("from otpy.testing import capture_log\nprint(capture_log.__name__)", "capture_log")


CAPTURING = """
def test_a_log(capture_reports):
    capture_reports.records = []
"""
PYTEST = ["-m", "pytest", "-p", "otpy.testing.plugin", "test_shop.py"]


@pytest.mark.full_run
@step("read-only", error="AttributeError")
def test_captured_records_are_cleared_instead_of_replaced(release):
    release.variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    release.write("test_shop.py", CAPTURING)
    release.breaks(PYTEST, prints="1 passed")
    release.write("test_shop.py", edited(CAPTURING, (" = []", ".clear()")))
    release.runs(PYTEST, prints="1 passed")


LEASE = """
import queue
from types import SimpleNamespace

from otpy import Leader, election, supervisor

leases = queue.Queue()

class Mailer(Leader, election=election.in_database("mailer", "sqlite:///shop.db"), every=60):
    def handle_tick(self, state):
        leases.put(election.lease())

supervisor.start_link([Mailer])
lease = leases.get()
lease.token = 41
print("token:", lease.token)
"""


@step("read-only", error="AttributeError")
def test_a_stand_in_has_the_token_that_a_test_needs(release):
    release.breaks(LEASE, prints="token: 41")
    release.runs(
        edited(LEASE, ("lease.token = 41", "lease = SimpleNamespace(token=41)")), "token: 41"
    )


AUCTION = """
from datetime import UTC, datetime, timedelta

from otpy import GenServer, Ok, gen_server, horde, supervisor
from otpy.testing import ClusterSimulation

class Auction(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def open(self, state):
        horde.set_alarm(datetime.now(UTC) + timedelta(minutes=1))

    def handle_alarm(self, state):
        print("has closed")

children = [horde.child_spec(name="shop", store="sqlite:///shop.db")]
sim = ClusterSimulation(1, ("a@sim",), start=lambda: supervisor.start_link(children))
sim.run(horde.call, "shop", (Auction, 7), Auction.open())
sim.let_pass(90)
"""


@step("simulated-date", error="NotSimulated")
def test_a_simulated_date_comes_from_the_module_datetime(release):
    assert "has closed" not in release.breaks(AUCTION)
    through_module = edited(
        AUCTION,
        ("from datetime import UTC, datetime, timedelta", "import datetime"),
        (
            "datetime.now(UTC) + timedelta",
            "datetime.datetime.now(datetime.UTC) + datetime.timedelta",
        ),
    )
    release.runs(through_module, prints="has closed")


@step("simulated-date")
def test_a_simulation_jumps_to_a_fixed_date(release):
    today = edited(
        AUCTION,
        ("datetime.now(UTC)", "TODAY"),
        ("class Auction", "TODAY = datetime.now(UTC)\nclass Auction"),
    )
    assert "has closed" not in release.breaks(today)
    jump = "import time\nsim.jump_clock(TODAY.timestamp() - sim.run(lambda: time.time()))\nsim.run("
    release.runs(edited(today, ("sim.run(", jump)), prints="has closed")
