"""What each host does in each step of a stop, with real programs that get SIGTERM."""

import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.helpers.web_servers import alone

COMMANDS = {
    "run": "-m otpy run hosted:for_run",
    "function": "hosted.py run_function",
    "asgi": "-m uvicorn hosted:for_asgi --factory --fd {fd}",
    "block": "hosted.py cancel_block",  # the task in ``asgi.running`` is cancelled
    "wsgi": "-m gunicorn hosted:for_wsgi() -b fd://{fd}",
    "django": "-m gunicorn hosted:for_django() -b fd://{fd}",
    "node": "hosted.py stop_node",
}
STEPS = {  # the variables of the program
    "leave": {"TREE": "standby"},
    "drain": {"TREE": "plain", "LAST_REQUEST": "1", "OTPY_DRAIN": "3"},
    "cut a start short": {"TREE": "starting", "OTPY_SHUTDOWN": "4"},
    "wait for a migration": {"TREE": "migrating", "MIGRATION": "2.5"},
    "cut a migration short": {"TREE": "migrating", "MIGRATION": "600", "OTPY_SHUTDOWN": "4"},
    "stop the children": {"TREE": "plain"},
    "name what is late": {"TREE": "late", "OTPY_SHUTDOWN": "2"},
    "stop the node": {"TREE": "orphan"},
}
READY = "> ready\n"
ALL = " ".join(COMMANDS)
IN_ORDER = ["Second stops", "First stops"]
INIT = "killed 'starting' (hosted.Starting), which was still starting"
MIGRATION = "killed PID (hosted.migrate), which was still starting"
HELD_UP = "otpy.supervisor: 'late' (hosted.Late) has held up the stop, and is killed"
LATE_TREE = "otpy.asgi: the supervision tree did not stop within N s; what is left is killed"
LATE_NODE = (
    "otpy.supervisor: NODE: the supervisor PID did not stop within N s; "
    "what is left of it is killed"
)
KILLED = "otpy run: killed after N s:"
ORPHANS = "bodies that run on after the node's end: [PID]"

# The step, the hosts, what the children print (None if a kill races with them), and the host's
# lines. A server of ASGI never cuts a start short, because it waits for the lifespan's answer.
TABLE = [
    ("leave", ALL, ["the standby declines"], []),
    ("drain", "run function asgi wsgi django", ["the leaving tree answers", *IN_ORDER], []),
    (
        "cut a start short",
        "run function",
        ["First stops"],
        [f"otpy.run: {INIT}", f"otpy run: {INIT}"],
    ),
    ("cut a start short", "wsgi django", ["First stops"], [f"otpy.wsgi: {INIT}"]),
    ("cut a start short", "block", None, []),
    ("cut a start short", "node", None, [LATE_NODE]),
    (
        "wait for a migration",
        "run function wsgi django node",
        ["the migration ends", "First stops"],
        [],
    ),
    (
        "cut a migration short",
        "run function",
        ["First stops"],
        [f"otpy.run: {MIGRATION}", f"otpy run: {MIGRATION}"],
    ),
    ("cut a migration short", "wsgi django node", None, [LATE_NODE]),
    ("stop the children", ALL, IN_ORDER, []),
    ("name what is late", "run function", ["Second stops"], [f"{KILLED} 'late' (hosted.Late)"]),
    ("name what is late", "asgi block wsgi django", ["Second stops"], [HELD_UP, LATE_TREE]),
    ("name what is late", "node", ["Second stops"], [HELD_UP, LATE_NODE]),
    ("stop the node", "run function", [], [f"{KILLED} 'blocked' (threading.Event.wait)"]),
    ("stop the node", "asgi block", [], [f"otpy.asgi: {ORPHANS}"]),
    ("stop the node", "wsgi django", [], [f"otpy.wsgi: {ORPHANS}"]),
    ("stop the node", "node", ["stop returns [PID]"], []),
]


def exit_code(host, has_lost_work):
    """Only ``otpy run`` reports a loss by its code. uvicorn raises the signal again."""
    if host in ("run", "function"):
        return 4 if has_lost_work else 0
    return -signal.SIGTERM if host == "asgi" else 0


def general(line):
    """Return a line without what differs from one run to the next."""
    line = re.sub(r"<\S+@127[\d.]+>", "PID", line.removeprefix("> ").rstrip())
    line = re.sub(r"[\d.]+ s\b", "N s", line)
    return re.sub(r"\S+@127.0.0.1", "NODE", line).replace("__main__.", "hosted.")


def stop(host, variables, folder):
    """Start a program, stop it when it is ready, and return its output and its exit code."""
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        if variables["TREE"] not in ("starting", "migrating"):
            client.connect(server.getsockname())
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        with Terminal(
            [PYTHON, *COMMANDS[host].format(fd=server.fileno()).split()],
            cwd=Path(__file__).parent,
            env=alone(folder, OTPY_SHUTDOWN="60") | variables,
            stderr=subprocess.STDOUT,
            pass_fds=[server.fileno()],
            start_new_session=True,
        ) as program:
            program.prints(READY).process.terminate()
            code = program.wait()
            return program.text.replace(READY, "").splitlines(keepends=True), code


@pytest.mark.parametrize(
    ("step", "host", "printed", "reported"),
    [
        pytest.param(step, host, printed, reported, id=f"{step}-{host}")
        for step, hosts, printed, reported in TABLE
        for host in hosts.split()
    ],
)
def test_a_step_of_the_stop(step, host, printed, reported, tmp_path):
    lines, code = stop(host, STEPS[step], tmp_path)
    print(*lines, sep="")
    told = [general(line) for line in lines if line.startswith(("> ", "otpy run: "))]
    if "OTPY_SHUTDOWN" in STEPS[step]:  # no time is left to wait for the threads of killed children
        told = [line for line in told if "run on after" not in line]
    assert [line for line in told if line.startswith("otpy")] == reported
    if printed is not None:
        assert [line for line in told if not line.startswith("otpy")] == printed
    assert code == exit_code(host, has_lost_work=bool(reported))
