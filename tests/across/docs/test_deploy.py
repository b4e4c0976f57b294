"""The command lines of the pages on deploys run, with time-outs in the right order."""

import json
import re
import shlex
import signal
import sys
from contextlib import ExitStack, closing
from itertools import pairwise
from pathlib import Path

import pytest

from otpy.testing import eventually
from otpy.tools.run.options import OPTIONS
from tests.across.docs.terminal import PRELOAD, run_python
from tests.helpers.name_server import NameServer, reply
from tests.helpers.paths import DOCS
from tests.helpers.ports import free_port
from tests.helpers.programs import COOKIE, PYTHON
from tests.helpers.terminal import Terminal
from tests.tools.running import Running

PAGE = (DOCS / "without-a-database.md").read_text()
RECIPES = (DOCS / "where-it-runs.md").read_text()


def block(kind, page=PAGE):
    return re.search(rf"```{kind}\n(.*?)```", page, re.DOTALL)[1]


def docker():
    dockerfile = block("dockerfile", RECIPES)
    return json.loads(re.search(r"^CMD (.*)$", dockerfile, re.MULTILINE)[1]), 10


def systemd():
    unit = block("ini", RECIPES)
    (line,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    return shlex.split(line), float(re.search(r"TimeoutStopSec=(\d+)", unit)[1])


def kubernetes():
    pod = block("yaml", RECIPES.partition("## Kubernetes")[2])
    return command_of(pod), float(re.search(r"terminationGracePeriodSeconds: (\d+)", pod)[1])


def kubernetes_with_dns():
    _, grace_period = kubernetes()
    return command_of(block("yaml")), grace_period


def command_of(manifest):
    return json.loads(re.search(r"command: (\[.*?\])", manifest, re.DOTALL)[1])


@pytest.mark.parametrize("platform", [docker, systemd, kubernetes, kubernetes_with_dns])
def test_run_18_each_command_line_runs_and_stops_within_its_time(platform, tmp_path, request):
    (program, command, *words), limit = platform()
    assert (Path(program).name, command) == ("otpy", "run")
    seconds = {word: float(value) for word, value in pairwise(words) if word in LIMITS}
    assert sum((LIMITS | seconds).values()) < limit
    here = [on_this_host(word) for word in words]
    env = {}
    if "--discovery" not in words:
        env = {"OTPY_CLUSTER": request.getfixturevalue("postgres_url"), "OTPY_HOST": HOST}
        env["OTPY_COOKIE"] = COOKIE
    with NameServer(lambda query: reply(query, [HOST], str(query.question[0].name))) as server:
        (tmp_path / "worker.py").write_text(WORKER.format(port=server.port))
        with closing(Running(tmp_path, *here, **env)) as run:
            run.until(" runs worker:children")
            assert run.end(signal.SIGTERM) == 0, run.text
    assert bool(server.asked) == any(word.startswith("dns:") for word in words)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has several loopback addresses")
def test_the_pods_of_the_stateful_set_keep_their_state_at_new_addresses(tmp_path, own_cluster):
    (manifest,) = [text for text in PAGE.split("```") if "kind: StatefulSet" in text]
    _, _, *words = json.loads(re.search(r"command: (\[.*?\])", manifest, re.DOTALL)[1])
    module, port = block("python statefulset").replace("/data/raft", "raft"), free_port()
    for total, last in enumerate([(11, 12, 13), (13, 14, 11)], 1):
        hosts = [f"127.0.0.{number}" for number in last]
        found = ",".join(f"app@{host}:{port}" for host in hosts)
        with ExitStack() as stack:
            runs = []
            for pod, host in enumerate(hosts):
                (volume := tmp_path / f"app-{pod}").mkdir(exist_ok=True)
                (volume / "counter.py").write_text(module + (CLIENT if pod == 0 else ""))
                here = {"app@$(POD_IP)": f"app@{host}", "0.0.0.0:8080": f"{host}:{free_port()}"}
                given = [
                    f"static:{found}" if word.startswith("dns:") else here.get(word, word)
                    for word in words
                ]
                runs.append(Running(volume, *given, "--port", str(port)))
                stack.callback(runs[-1].close)
            runs[0].until(f"the total is {total}")


CLIENT = """
import sys
from otpy import Task


def count():
    while True:
        try:
            total = ra.process_command("hits", 1, timeout=60.0).reply
        except ra.NotDone:
            continue
        return print(f"the total is {total}", file=sys.stderr, flush=True)


children.append((Task, count))
"""
HOSTS = {"alpha": "127.0.0.1", "beta": "127.0.0.2", "gamma": "127.0.0.3"}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has several loopback addresses")
def test_the_job_for_several_hosts_runs_on_one_and_moves_in_order(tmp_path, own_cluster):
    def here(text):
        for name, address in HOSTS.items():
            text = text.replace(f"@{name}", f"@{address}")
        return text.replace("9100", str(port))

    port = free_port()
    (tmp_path / "reminders.py").write_text(here(block("python hosts")))
    shell = next(
        text for text in re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL) if "static" in text
    )
    words = shlex.split(here(shell).replace("\\\n", " "))
    words = words[words.index("run") :]
    runs = {}
    with ExitStack() as stack:
        for host in HOSTS.values():
            words[words.index("--name") + 1] = f"app@{host}"
            words[words.index("--state-dir") + 1] = str(tmp_path / host)
            command = [PYTHON, "-m", "otpy.tools.cli", *words]
            terminal = Terminal(command, preload=PRELOAD, cwd=tmp_path, env=own_cluster)
            runs[host] = stack.enter_context(terminal)

        def working():
            return [host for host, run in runs.items() if "sends the rem" in run.text]

        (first,) = eventually(working, timeout=60)
        runs[first].process.terminate()
        assert runs[first].wait() == 0
        second = eventually(lambda: [host for host in working() if host != first], timeout=60)
        assert len(second) == 1


def test_the_web_application_for_several_hosts_can_be_imported(own_cluster):
    """No web server runs the application, so its node does not start."""
    run_python("-c", block("python workers"), env={**own_cluster, "HOST_IP": HOST}, preload=PRELOAD)


HOST = "127.0.0.1"
# The module of the page, which also sends questions for a name to the server of the test.
WORKER = """
import dns.resolver
from shop import children

def read(resolver, _file):
    resolver.nameservers, resolver.port = ["127.0.0.1"], {port}

dns.resolver.Resolver.read_resolv_conf = read
"""
LIMITS = {one.flag: one.default for one in OPTIONS if one.flag in ("--drain", "--shutdown")}


def on_this_host(word):
    """What stands for the platform's addresses and ports in the test."""
    word = word.replace("$(POD_IP)", HOST).replace("0.0.0.0:8080", f"{HOST}:0")
    return re.sub(r"^(dns:.*):\d+$", rf"\1:{free_port()}", word)
