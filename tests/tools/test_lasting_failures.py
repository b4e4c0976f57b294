"""What an operator sees while jobs fail or hang, and while PostgreSQL is down."""

import json
import shutil
import subprocess
import urllib.error
from contextlib import nullcontext

import pytest
from prometheus_client.parser import text_string_to_metric_families

from otpy import metrics
from otpy._inspection.cluster import inspecting
from otpy.observer import _pages as pages
from otpy.observer._poller import ClusterPoller
from tests.helpers import needs
from tests.helpers.ports import free_port
from tests.helpers.waiting import until
from tests.metrics.scraping import get
from tests.tools.running import COOKIE, Running

PROGRAM = """
import os, threading
from otpy import Cron, Leader, Ok, Postgres

def fails():
    raise LookupError("no such customer")

def hangs():
    threading.Event().wait()

class Warmer(Leader, election=Postgres("warmer", os.environ["DATABASE_URL"], ttl=2.0)):
    def init(self, arg):
        return Ok(arg)

crontab = [("* * * * * *", job, {"name": job.__name__}) for job in (fails, hangs)]
children = [(Cron, {"crontab": crontab, "ledger": os.environ["DATABASE_URL"]}), (Warmer, None)]
"""
OF_JOBS = {"cron_job_failing", "cron_job_hanging"}
OF_DATABASE = {"cron_ledger", "election_store"}


def read_log(program, is_enough):
    """Read the log until ``is_enough`` is true of the problems in it, of each kind in a list."""
    logged = {}
    lines = iter(list(program.lines))
    while not is_enough(logged):
        line = next(lines, None) or program.until('"problem"')
        if line.startswith("{") and (problem := json.loads(line).get("problem")):
            logged.setdefault(problem["kind"], []).append(problem)


def check_alerts(samples, folder):
    """Have promtool check that an alert fires for each series, if it goes on for two minutes."""
    shutil.copy(metrics.ALERTS, folder / "alerts.yml")
    series, expected = [], []
    for one in samples:
        labels = ",".join(f'{name}="{value}"' for name, value in one.labels.items())
        series.append({"series": f"{one.name}{{{labels}}}", "values": f"{one.value:.0f}+60x3"})
        expected.append({"labels": f'{{kind="{one.labels["kind"]}"}}', "value": 1})
    question = {"expr": 'group by (kind) (ALERTS{alertstate="firing"})', "eval_time": "2m"}
    test = {"input_series": series, "promql_expr_test": [question | {"exp_samples": expected}]}
    text = json.dumps({"rule_files": ["alerts.yml"], "tests": [test | {"interval": "1m"}]})
    (folder / "test.yml").write_text(text)
    command = ["promtool", "test", "rules", "test.yml"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True)


def test_each_failure_shows_everywhere_until_it_is_over(alone, own_server, tmp_path):
    needs.program("promtool")
    postgres = own_server("postgres")
    (tmp_path / "jobs.py").write_text(PROGRAM)
    ops = f"127.0.0.1:{free_port()}"
    program = alone.nodes["a"] = Running(
        *(tmp_path, "jobs:children", "--name", "a", "--ops", ops, "--log-format", "json"),
        DATABASE_URL=postgres.url(),
    )
    read_log(program, lambda logged: logged.keys() >= OF_JOBS)
    postgres.kill()
    kinds = OF_JOBS | OF_DATABASE

    def repeated(logged):
        return all(any(one["seconds"] >= 10 for one in logged.get(kind, ())) for kind in kinds)

    read_log(program, repeated)

    warnings = {one["kind"]: one["text"] for one in alone.json("ls", code=1)["warnings"]}
    assert warnings.keys() >= kinds
    assert "no such customer" in warnings["cron_job_failing"]
    assert all("refused" in warnings[kind] for kind in OF_DATABASE), "the present cause"

    (directory,) = tmp_path.glob("otpy-nodes-*")
    with inspecting(cookie=COOKIE, directory=directory) as cluster:
        page = pages.show(ClusterPoller(lambda: nullcontext(cluster)), "cluster", {}, True)["page"]
    assert page["heading"].endswith("items need attention")
    for kind in kinds:
        assert any(warnings[kind][:40] in one["text"] for one in page["amiss"]), kind

    assert get(f"http://{ops}/livez")[0] == get(f"http://{ops}/readyz")[0] == "ok\n"
    with pytest.raises(urllib.error.HTTPError, match="503"):
        get(f"http://{ops}/problemz")

    def samples():
        families = text_string_to_metric_families(get(f"http://{ops}/metrics")[0])
        found = next(one for one in families if one.name == "otpy_problem_seconds").samples
        return {one.labels["kind"]: one for one in found}

    found = samples()
    check = check_alerts([found[kind] for kind in kinds], tmp_path)
    assert check.returncode == 0, check.stdout + check.stderr

    postgres.start()

    def listed():
        return {one["kind"] for one in alone.json("ls", code=1)["warnings"]}

    until(lambda: samples().keys() == listed() == OF_JOBS, 60.0)
