"""The generated reference is current, and the examples in its docstrings run."""

import re
import sys

import pytest

from otpy import (
    Backoff,
    GenServer,
    actor_ref,
    application,
    consumer_supervisor,
    counters,
    ets,
    gen_server,
    gen_statem,
    horde,
    presence,
    ra,
    register_type,
    task,
    telemetry,
    testing,
)
from tests.across.docs.terminal import run_pytest, run_python
from tests.helpers import forking, programs
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home

sys.path.append(str(DOCS / "site"))
import reference


def test_the_reference_is_current_for_any_user_terminal_and_hash_seed(tmp_path):
    for library in ("django", "opentelemetry", "prometheus_client", "starlette", "uvicorn"):
        pytest.importorskip(library)
    other = own_home(tmp_path, USER="other", COLUMNS=43, PYTHONHASHSEED=78)
    programs.run([PYTHON, reference.__file__, "--check"], env=other)


@pytest.mark.parametrize("value", [Backoff, GenServer, gen_server.request, horde.child_spec])
def test_the_example_of_a_docstring_runs(value, own_cluster):
    (example,) = re.findall(r"```python\n(.*?)```", reference.text_of(value), re.DOTALL)
    program = f"from otpy import GenServer, Ok, gen_server, horde, supervisor\n{example}"
    run_python("-c", program, env=own_cluster, preload=forking.NODE)


@pytest.mark.parametrize(
    "value",
    [
        actor_ref,
        application,
        consumer_supervisor,
        counters,
        ets,
        gen_statem,
        ra.NewVersion,
        task,
        register_type,
        telemetry,
    ],
)
def test_the_whole_programs_of_a_docstring_run(value, own_cluster):
    examples = re.findall(r"```python\n(.*?)```", reference.text_of(value), re.DOTALL)
    assert examples
    for example in examples:
        output = run_python("-c", example, env=own_cluster, preload=forking.NODE).stdout
        if promised := re.findall(r"print\(.*\)  # (.*)", example):
            assert output.splitlines() == promised


@pytest.mark.parametrize("module", [presence, ra])
def test_the_program_that_follows_the_fragments_of_a_docstring_runs(module, own_cluster):
    (example,) = re.findall(r"```python\n(.*?)```", module.__doc__, re.DOTALL)
    run_python("-c", example, env=own_cluster, preload=forking.NODE)


@pytest.mark.skipif(sys.platform == "win32", reason="drills need Linux or macOS")
def test_the_drill_of_recorded_work_passes(tmp_path, own_cluster):
    (example,) = re.findall(r"```python\n(.*?)```", reference.text_of(testing.recording), re.DOTALL)
    (tmp_path / "test_reporter.py").write_text(example)
    assert "1 passed" in run_pytest(env=own_cluster)
