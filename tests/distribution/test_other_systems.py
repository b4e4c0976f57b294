"""Programs where the operating system lacks what Linux has: macOS, and Windows."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.second_tier

MACOS = """
import os, select, signal, time
for module, names in {
    os: "eventfd eventfd_read eventfd_write EFD_CLOEXEC EFD_NONBLOCK pidfd_open "
    "sched_getaffinity sched_setaffinity pipe2",
    select: "epoll",
    signal: "pidfd_send_signal",
    time: "CLOCK_BOOTTIME pthread_getcpuclockid",
}.items():
    for name in names.split():
        if hasattr(module, name):
            delattr(module, name)
"""
WINDOWS = (
    MACOS
    + """
import sys
for name in "fork getuid register_at_fork".split():
    delattr(os, name)
sys.modules["fcntl"] = None
"""
)
TWO_NODES = """
import sys
from otpy import start_node
from otpy.testing import eventually
options = {"cookie": "c" * 30, "directory": sys.argv[1]}
with start_node("a@127.0.0.1", **options) as a, start_node("b@127.0.0.1", **options) as b:
    eventually(lambda: a.peers and b.peers)
    print("met")
"""
CONDA = """
import os, signal
vars(os).pop("pidfd_open", None)
vars(signal).pop("pidfd_send_signal", None)
"""
PAUSED = """
from otpy import node
from otpy.testing import Cluster
with Cluster(2) as c:
    c.pause("b")
    c.resume("b")
    c.kill("b")
    c.wait_for(lambda: c.call("a", node.list_) == [])
    print("lost")
"""
CLUSTER = """
import sys
from otpy import NodeError
from otpy.testing.cluster import Cluster
sys.platform = "darwin"
try:
    with Cluster(1):
        pass
except NodeError as error:
    print(error)
"""
SERVER = """
from otpy import NodeError, agent, start_node
print(agent.get(agent.start(lambda: 5), lambda state: state))
try:
    start_node("a@127.0.0.1", cookie="c" * 30)
except NodeError as error:
    print(error)
"""


@pytest.mark.parametrize(
    ("system", "program", "says"),
    [
        (MACOS, TWO_NODES, "met\n"),
        (MACOS, CLUSTER, "clusters of OS processes run on Linux only"),
        (CONDA, PAUSED, "lost\n"),
        (WINDOWS, SERVER, "5\nnodes connect to others on Linux and macOS only"),
    ],
    ids=[
        "nodes on macOS",
        "a test's cluster on macOS",
        "a test's cluster with conda's Python",
        "servers on Windows",
    ],
)
def test_a_program_runs_or_says_why_not(system, program, says, tmp_path):
    done = subprocess.run(
        [sys.executable, "-c", system + program, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(says)


def test_the_demo_runs_on_macos(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(MACOS)  # its nodes are programs of their own
    program = f"import sys; sys.path.insert(0, {str(tmp_path)!r})\n"
    program += "import os; os.environ['PYTHONPATH'] = os.pathsep.join(sys.path)\n"
    program += MACOS + "from otpy.tools.cli import main\nmain(['demo', '--plain'])"
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60
    )
    assert "healed" in done.stdout, done.stderr
