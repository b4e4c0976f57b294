"""The blocks of the documentation run as the word after ``python`` at their top says."""

import json
import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from otpy.testing import eventually
from tests.across.docs.pages import PAGES
from tests.helpers import forking
from tests.helpers.paths import DOCS, ROOT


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
    done = forking.run(["-c", text], env=own_cluster, cwd=own_cluster["HOME"], timeout=30)
    assert done.returncode == 0, done.stderr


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
    # The directories in which nodes of one user find each other: only these two workers.
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(tmp_path))
    env = {**os.environ, **own, "PYTHONPATH": f"{ROOT}{os.pathsep}{tmp_path}"}
    command = [sys.executable, "-m", "uvicorn", "app:app", "--workers", "2", "--port", "0"]
    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(command, env=env, cwd=tmp_path, stderr=log, stdout=log) as server,
    ):
        try:

            def answers() -> set[str | None]:
                output = (tmp_path / "log").read_text()
                assert output.count("Application startup complete") >= 2
                address = re.findall(r"running on (http://\S+)", output)[0]
                found = set()
                for _ in range(20):  # the workers take turns by chance
                    try:
                        with urllib.request.urlopen(f"{address}/where", timeout=10) as answer:
                            found.add(json.load(answer))
                    except OSError as error:  # a worker that ends resets its new connections
                        raise AssertionError(f"a worker does not answer: {error}") from None
                return found

            def one_job() -> str | None:
                found = answers()
                return found.pop() if len(found) == 1 else None

            first = eventually(one_job, 30.0)
            assert first is not None
            address = re.findall(r"running on (http://\S+)", (tmp_path / "log").read_text())[0]
            with urllib.request.urlopen(f"{address}/runs", timeout=10) as answer:
                assert json.load(answer) >= 0
            os.kill(int(re.findall(r"web-(\d+)@", first)[0]), signal.SIGTERM)
            eventually(lambda: one_job() not in (None, first), 30.0)
        finally:
            server.terminate()


JOB = """
from otpy import GenServer, Global, Reply, gen_server

class Reminders(GenServer, name=Global("shop.reminders")):
    @gen_server.request
    def runs(self, runs):
        return runs

    def handle_call(self, request, from_, runs):  # for the recipe of 0.3
        return Reply(runs)

children = [(Reminders, 7)]
"""
RECIPE_OF_0_3 = """
import atexit
from functools import cache
from threading import Lock

from flask import Flask

from otpy import CallExit, Global, asgi, gen_server

app = Flask(__name__)
starting = Lock()


@cache
def start():
    node = asgi.worker_node("web")()
    atexit.register(node.stop)  # or the other nodes report this one as lost
    return node


@app.get("/")
def runs():
    with starting:
        node = start()
    with node.attached():  # otpy's functions use this node inside the block
        try:
            return str(gen_server.call(Global("shop.reminders"), "runs", wait=True))
        except CallExit:
            return "try again later", 503
"""


@pytest.mark.parametrize("text", [*blocks("wsgi"), pytest.param(RECIPE_OF_0_3, id="0.3")])
def test_forked_workers_of_the_documentation_call_a_job_beside_them(
    text: str, tmp_path: Path, own_cluster: dict[str, str]
) -> None:
    pytest.importorskip("flask")
    (tmp_path / "worker.py").write_text(JOB)
    (tmp_path / "app.py").write_text(text)
    env = {**own_cluster, "PYTHONPATH": f"{ROOT}{os.pathsep}{tmp_path}", "OTPY_COOKIE": "deployed"}
    otpy = "import sys; from otpy.tools.cli import main; sys.exit(main())"
    job = [sys.executable, "-c", otpy, "run", "worker:children"]
    web = [sys.executable, "-m", "gunicorn", "app:app", "--preload", "-w", "2", "--threads", "2"]
    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(job, env=env, cwd=tmp_path, stderr=log) as beside,
        subprocess.Popen([*web, "-b", "127.0.0.1:0"], env=env, cwd=tmp_path, stderr=log) as server,
    ):
        try:

            def address() -> str | None:
                found = re.search(r"Listening at: (http://\S+)", (tmp_path / "log").read_text())
                return found and found[1]

            where = eventually(address, 30.0)
            assert where is not None
            eventually(lambda: answer_of(where) == (200, "7"), 30.0)
            assert {answer_of(where) for _ in range(20)} == {(200, "7")}, "both workers answer"
            server.terminate()
            server.wait(30)
            command = [sys.executable, "-c", otpy, "ls"]
            listed = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
            assert listed.returncode == 0, listed.stdout
        finally:
            server.terminate()
            beside.terminate()


def answer_of(address: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(address, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
