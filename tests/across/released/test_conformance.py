"""The conformance tests of each release run unchanged on the current one.

They take minutes, so they run only in ``tox -e search``. To run some of their files again, name
them: ``OTPY_LONG=1 OTPY_RELEASED_FILES="test_node.py test_rpc.py" pytest`` with this file.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import otpy
from tests.helpers.releases import (
    FIRST,
    RELEASES,
    SECOND,
    SEVENTH,
    SIXTH,
    THIRD,
    releases_since,
    unpack_for_tests,
)

# It checks the release's own tests and examples, not otpy.
OWN_TESTS = "test_core_ids.py::test_every_core_behaviour_has_a_test_or_is_a_departure"
LEFT_OUT = {SECOND: [OWN_TESTS]}
LEFT_OUT[FIRST] = [
    # Reads ``Node.node_watchers``.
    "test_between_nodes.py::test_proc_25_a_nodes_messages_come_before_its_nodedown",
    # Reads ``Node.node_monitors``.
    "test_node.py::test_node_02_the_monitors_of_a_dead_process_are_forgotten",
    # Patches ``mesh.PATIENCE``.
    "test_node_auto_connect.py::test_node_14_never_asked_for_what_does_not_come_is_given_up",
    # Reads ``Deaths.masks``.
    "test_pg_nodes.py::test_pg_05_a_mask_stays_as_long_as_the_scope_has_the_pid",
    # Patches ``machines.pg.PIECE``.
    "test_pg_nodes.py::test_pg_18_joins_are_dealt_with_between_the_pieces_of_a_sync",
    # Patches ``Node.inbound``.
    "test_spawn_request_elsewhere.py::test_proc_49_a_demonitor_before_the_reply_does_nothing",
    # Expect a wrong result: a report that names the base class, not the class that was started.
    "test_log.py::test_log_11_a_start_of_a_child_is_progress[green]",
    "test_log.py::test_log_11_a_start_of_a_child_is_progress[simulated]",
    # Expects a wrong result: that ``Registry`` has no child specification without options, which
    # ``supervisor.child_spec(Registry, id=..., start=...)`` needs.
    "test_registry_more.py::test_reg_25_the_name_is_a_local_one_and_the_childs_id",
    # Fail on a busy machine: they expect that five timers are set within 2 ms. The current test of
    # that name does not.
    "test_timer.py::test_tmr_07_timers_never_fire_early[thread]",
    "test_timer.py::test_tmr_07_timers_never_fire_early[green]",
]
for tests in LEFT_OUT.values():  # expects an error where the strategy now has a default
    tests.append("test_supervisor.py::test_sup_16_the_strategy_must_be_given")
# These expect Elixir's wording of a crash, whose first line names neither the class nor the error.
CRASH_WORDING = [
    "test_gen_statem_sys.py::test_statem_30_the_report_of_a_crash_tells_all",
    "test_log.py::test_log_01_a_crash_in_a_call_names_message_state_and_client",
    "test_log.py::test_log_06_a_bare_process_tells_what_it_raised",
    "test_log.py::test_log_10_debug_adds_the_facts_to_the_text",
    "test_task.py::test_log_05_a_failed_task_tells_who_started_it_and_what_it_ran",
]


@pytest.mark.long
@pytest.mark.timeout(3600)  # it is a whole run of pytest
@pytest.mark.parametrize("release", RELEASES)
def test_released_conformance_tests_pass_on_the_current_version(release, tmp_path):
    released = unpack_for_tests(
        tmp_path, "tests", "docs/departures.md", "pyproject.toml", commit=release
    )
    if release in (FIRST, SECOND):
        shutil.copy(Path(__file__).with_name("moved.py"), released / "tests" / "__init__.py")
    elif release == THIRD:
        shutil.copy(Path(__file__).with_name("codec_hook.py"), released / "conftest.py")
    current = Path(otpy.__file__).parents[1]
    kept = {key: value for key, value in os.environ.items() if not key.startswith("PYTEST_")}
    tests = [*LEFT_OUT.get(release, [OWN_TESTS])]
    if release not in releases_since(SIXTH):
        tests += CRASH_WORDING
    folder = "tests/conformance"
    if release in releases_since(SEVENTH):
        folder = "tests/across/conformance"
    left_out = [f"--deselect={folder}/{test}" for test in tests]
    names = os.environ.get("OTPY_RELEASED_FILES", "").split()
    test_kit = sorted(released.glob("tests/testing/test_kit*.py"))  # in ``folder`` until 0.7
    files = [f"{folder}/{name}" for name in names] or [folder, *test_kit]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-n", "2", *files, *left_out],
        cwd=released,
        env={**kept, "PYTHONPATH": f"{released}{os.pathsep}{current}"},
        capture_output=True,
        text=True,
        check=False,
    )
    print(done.stdout, done.stderr)
    assert done.returncode == 0
