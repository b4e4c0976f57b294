"""The row of web workers that are replaced: the longest time for which no job runs."""

import signal
import subprocess
import sys
import tempfile
import time
from functools import partial
from itertools import pairwise
from pathlib import Path

from otpy.testing import eventually
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.helpers.web_servers import GUNICORN, UVICORN, alone

APP = """
import os, time
from otpy import GenServer, Global, NoReply, Ok, asgi, gen_server, process, self_pid

def note(what):
    with open(os.environ["NOTES"], "a") as file:
        file.write(f"{what} {time.monotonic()}\\n")

class Job(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("job"))
    def init(self, arg):
        process.send(self_pid(), "run")
        return Ok(arg)
    def handle_info(self, message, arg):
        note("run")
        process.send_after(self_pid(), "run", 0.02)
        return NoReply(arg)

async def empty(scope, receive, send): ...

note("import")
app = asgi.Lifespan(empty, [(Job, None)], strategy="one_for_one", node="web")
"""
SETTLE = 1.0  # seconds after the last import until all workers are up


def _pause(command: tuple[str, ...], workers: int) -> float:
    """Replace all workers of a server; return the longest time between two runs of their job."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        served, notes = folder / "served.py", folder / "notes"
        served.write_text(APP)
        notes.touch()

        def settle(imports: int) -> None:
            eventually(lambda: notes.read_text().count("import") >= imports, 60.0)
            time.sleep(SETTLE)

        with subprocess.Popen(
            [sys.executable, "-m", *command],
            env=alone(folder),
            cwd=folder,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        ) as server:
            try:
                settle(workers)
                began = time.monotonic()
                if "--reload" in command:
                    served.touch()
                else:
                    server.send_signal(signal.SIGHUP)
                settle(2 * workers)
            finally:
                server.terminate()
        told = [line.split() for line in notes.read_text().splitlines()]
        runs = [float(at) for what, at in told if what == "run"]
        return max(later - earlier for earlier, later in pairwise(runs) if later > began)


def replaced(plan: Plan) -> list[Figure]:
    """All workers are replaced: by ``kill -HUP``, and by a change of the program."""
    candidates = {
        "otpy, gunicorn": partial(_pause, (*GUNICORN, "-w", "4"), 4),
        "otpy, uvicorn": partial(_pause, (*UVICORN, "--workers", "4"), 4),
        "otpy, uvicorn --reload": partial(_pause, (*UVICORN, "--reload"), 1),
    }
    made = figures("workers_replaced", "s", alternate(candidates, plan.few))
    for candidate in candidates:
        judge(made, candidate, Reach("<= 1 s", 1.0))
    return made
