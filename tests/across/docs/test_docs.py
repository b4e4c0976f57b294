"""The blocks of the documentation run as the word after ``python`` at their top says."""

import json
import os
import re
import signal
import sys
import urllib.error
import urllib.request
from pathlib import Path
from subprocess import STDOUT
from typing import Any

import pytest

from tests.across.docs.pages import PAGES
from tests.across.docs.terminal import OtpyRun, address_of, run_python
from tests.helpers import forking
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until


def blocks(kind: str) -> list[Any]:
    """The blocks of a kind, by page."""
    pattern = re.compile(rf"```python {kind}\n(.*?)```", re.DOTALL)
    return [
        pytest.param(text, id=f"{page.name}-{number}")
        for page in PAGES
        for number, text in enumerate(pattern.findall(page.read_text()))
    ]


@pytest.mark.parametrize("text", blocks("run"))
def test_an_example_of_the_documentation_runs(text: str, own_cluster: dict[str, str]) -> None:
    run_python("-c", text, env=own_cluster, preload=forking.NODE)


@pytest.mark.parametrize(
    "page",
    [page for page in PAGES if "```python continued" in page.read_text()],
    ids=lambda page: page.name,
)
def test_blocks_that_continue_a_web_application_run_behind_it(page, own_cluster):
    """No web server runs the application, so its node does not start."""
    parts = re.findall(r"```python (?:uvicorn|continued)\n(.*?)```", page.read_text(), re.DOTALL)
    env = {**own_cluster, "HOST_IP": "127.0.0.1"}
    test_an_example_of_the_documentation_runs("\n".join(parts), env)


@pytest.mark.parametrize("text", blocks("pytest"))
def test_a_test_of_the_documentation_passes_or_cannot_run_here(
    text: str, pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(text)
    done = pytester.runpytest_subprocess("-p", "no:randomly")
    outcomes = done.parseoutcomes()
    assert outcomes.keys() <= {"passed", "skipped", "warning", "warnings"}, done.stdout.str()
    assert outcomes.get("passed", 0) + outcomes.get("skipped", 0) == 1


@pytest.mark.parametrize("text", blocks("counter"))
def test_a_test_of_the_replicated_counter_passes(text: str, pytester: pytest.Pytester) -> None:
    program = (DOCS / "raft.md").read_text().partition("```python run\n")[2]
    machine = program.partition("with start_node")[0]
    test_a_test_of_the_documentation_passes_or_cannot_run_here(machine + text, pytester)


@pytest.mark.skipif(sys.platform != "linux", reason="stops a worker process by its id")
@pytest.mark.parametrize("text", blocks("uvicorn"))
def test_two_web_workers_of_the_documentation_run_one_job(text: str, tmp_path: Path) -> None:
    (tmp_path / "app.py").write_text(text)
    env = own_home(tmp_path, PYTHONPATH=f"{ROOT}{os.pathsep}{tmp_path}")
    command = [PYTHON, "-m", "uvicorn", "app:app", "--workers", "2", "--port", "0"]
    with Terminal(command, env=env, cwd=tmp_path, start_new_session=True) as server:
        address = address_of(server)
        server.satisfies(lambda log: log.count("Application startup complete") >= 2)

        def get(path: str) -> Any:
            with urllib.request.urlopen(address + path, timeout=10) as answer:
                return json.load(answer)

        def one_job() -> str | None:
            found = {get("/where") for _ in range(20)}  # the workers take turns by chance
            return found.pop() if len(found) == 1 else None

        first = until(one_job, ignoring=OSError)
        assert get("/runs") >= 0
        os.kill(int(re.findall(r"web-(\d+)@", first)[0]), signal.SIGTERM)
        # A worker that ends resets its new connections.
        until(lambda: one_job() not in (None, first), ignoring=OSError)


JOB = """
from otpy import GenServer, Global, gen_server

class Reminders(GenServer, name=Global("shop.reminders")):
    @gen_server.request
    def runs(self, runs):
        return runs

children = [(Reminders, 7)]
"""


@pytest.mark.parametrize("text", blocks("wsgi"))
def test_forked_workers_of_the_documentation_call_a_job_beside_them(
    text: str, tmp_path: Path, own_cluster: dict[str, str]
) -> None:
    pytest.importorskip("flask")
    (tmp_path / "worker.py").write_text(JOB)
    (tmp_path / "app.py").write_text(text)
    env = {**own_cluster, "OTPY_COOKIE": "deployed"}
    web = [PYTHON, "-m", "gunicorn", "app:app", "--preload", "-w", "2", "--threads", "2"]
    web += ["-b", "127.0.0.1:0"]
    with (
        OtpyRun(tmp_path, "worker:children", None, env),
        Terminal(web, env=env, cwd=tmp_path, start_new_session=True) as server,
    ):
        where = address_of(server)
        until(lambda: answer_of(where) == (200, "7"))
        assert {answer_of(where) for _ in range(20)} == {(200, "7")}, "both workers answer"
        server.process.terminate()
        server.process.wait(30)
        run_python("-m", "otpy", "ls", env=env)


def answer_of(address: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(address, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


@pytest.mark.parametrize("text", blocks("pykka"))
def test_the_pykka_program_runs_until_it_is_stopped(text: str, own_cluster: dict[str, str]) -> None:
    folder = Path(own_cluster["HOME"])
    (folder / "player.py").write_text(text)
    with Terminal([PYTHON, "player.py"], env=own_cluster, cwd=folder, stderr=STDOUT) as program:
        program.prints("runs player")
        program.ctrl_c()
        program.ends()
        assert "ERROR" not in program.text
