"""The metrics of nodes, as Prometheus scrapes them: the MET lines of the contract."""

import re
import shutil
import subprocess
import threading

import pytest
from prometheus_client import REGISTRY, CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

import otpy
from otpy import (
    CallExit,
    DynamicSupervisor,
    GenServer,
    Global,
    Node,
    NoReply,
    Ok,
    Reply,
    cron,
    dynamic_supervisor,
    gen_server,
    metrics,
    process,
    start_mesh,
    start_node,
    supervisor,
    telemetry,
)
from otpy._cluster import start
from otpy._distribution.memory import Network
from otpy._inspection.cluster import inspecting
from otpy._inspection.overview import overview
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.cron import Cron, MemoryLedger
from otpy.election import Leader, Memory, MemoryServer
from otpy.metrics import _collector as collector
from otpy.testing import eventually
from tests.helpers import needs, programs
from tests.helpers.nodes import COOKIE
from tests.helpers.programs import PYTHON, own_home


class Orders(GenServer):
    """Answers with a quotient, and can be held by an event."""

    def init(self, arg, /):
        return Ok(arg)

    def handle_call(self, request, from_, state, /):
        return Reply(1 / request, state)

    def handle_cast(self, event, state, /):
        event.wait()
        return NoReply(state)


class Warmer(Orders):
    """Has a name in the cluster."""

    @classmethod
    def start_link(cls, arg, /):
        return gen_server.start_link(cls, arg, name=Global("warmer"))


class Session(Orders, green=True, restart="temporary"):
    """One of many."""


def samples(node):
    """The samples of a scrape, by name and labels."""
    text = generate_latest(metrics.registry(node)).decode()
    return {
        (one.name, *sorted(one.labels.items())): one.value
        for family in text_string_to_metric_families(text)
        for one in family.samples
    }


def sample(node, name, **labels):
    return samples(node).get((name, *sorted(labels.items())))


@pytest.mark.linux
def test_met_01_figures_are_read_when_somebody_scrapes(mesh):
    a = mesh.start("ab").nodes["a"]
    labels = {"class": "tests.metrics.test_metrics.Orders"}
    release = threading.Event()
    with a.attached():
        pid = gen_server.start(Orders, None)
        assert [gen_server.call(pid, 2) for _ in range(7)] == [0.5] * 7
        assert sample(a, "otpy_messages_handled_total", **labels) == 7
        assert sample(a, "otpy_queued_messages", **labels) == 0
        for _ in range(4):
            gen_server.cast(pid, release)
        eventually(lambda: sample(a, "otpy_queued_messages", **labels) == 3)
        release.set()
        gen_server.stop(pid)
    eventually(lambda: sample(a, "otpy_messages_handled_total", **labels) == 12)
    found = samples(a)
    assert found["otpy_info", ("version", otpy.__version__)] == 1
    assert found["otpy_peers",] == 1
    assert found["otpy_processes", ("kind", "green")] > 0
    assert found["otpy_scheduler_cpu_seconds_total", ("scheduler", "cluster")] > 0
    for direction in ("sent", "received"):
        peer = ("peer", "b@127.0.0.1")
        assert found["otpy_mesh_bytes_total", ("direction", direction), peer] > 0
    assert found["process_cpu_seconds_total",] > 0  # the client's own


def test_met_01_bytes_between_nodes_are_those_of_the_messages(mesh):
    a, b = mesh.start("ab").nodes.values()
    with b.attached():
        process.register(process.self_pid(), "sink")
        before = sample(b, "otpy_mesh_bytes_total", peer=a.name, direction="received")
        with a.attached():
            process.send(otpy.At("sink", b.name), bytes(300_000))
        process.receive(bytes, timeout=30.0)
        grown = sample(b, "otpy_mesh_bytes_total", peer=a.name, direction="received") - before
    assert 300_000 < grown < 310_000


def test_met_02_names_have_the_prefix_and_their_kind_shows():
    for name, metric in metrics.METRICS.items():
        assert re.fullmatch(r"otpy_[a-z_]+", name)
        assert name.endswith("_total") == (metric.kind == "counter")
        is_timed = name.endswith(("_late_seconds", "_save_seconds", "_duration_seconds"))
        assert is_timed == (metric.kind == "histogram")


def test_met_02_the_table_of_events_names_these_metrics():
    named = {metric for event in telemetry.EVENTS.values() for metric in event.metrics}
    for text in named:
        name, _, labels = text.removesuffix("}").partition("{")
        assert metrics.METRICS[name].labels == tuple(labels.split(",") if labels else ()), text


def test_met_02_promtool_finds_nothing(node, start_supervised):
    start_supervised((Orders, None))
    page = generate_latest(metrics.registry(node))
    check = subprocess.run(
        [needs.program("promtool"), "check", "metrics"], input=page, capture_output=True
    )
    assert (check.returncode, check.stdout, check.stderr) == (0, b"", b"")


def test_met_03_and_obet_10_many_sessions_are_one_series(node, start_supervised):
    before = samples(node)
    sessions = start_supervised(DynamicSupervisor)
    for number in range(300):
        dynamic_supervisor.start_child(sessions, (Session, number))
    new = [key for key in samples(node) if key not in before]
    of_sessions = [key for key in new if "Session" in str(key)]
    assert sorted(name for name, *_ in of_sessions) == [
        "otpy_child_restarts_total",
        "otpy_messages_handled_total",
        "otpy_queued_messages",
    ]


def test_handlers_of_kept_events_cost_nothing_for_the_many(node, start_supervised):
    kept, all_ = [], []
    node.events.attach("kept", "child_started", lambda _, data: kept.append(data), often=False)
    sessions = start_supervised(DynamicSupervisor)
    dynamic_supervisor.start_child(sessions, (Session, 1))
    node.events.attach("all", "child_started", lambda _, data: all_.append(data))
    dynamic_supervisor.start_child(sessions, (Session, 2))
    eventually(lambda: len(all_) == 1)
    assert [data["class"] for data in kept] == ["DynamicSupervisor"]
    node.events.detach("kept")
    start_supervised((Orders, None))
    eventually(lambda: len(all_) == 2)
    assert len(kept) == 1


def test_met_03_a_label_has_100_values_and_then_other(node, quiet_log):
    registry = metrics.registry(node)
    for number in range(130):
        kind = type(f"Made{number}", (Orders,), {})
        with pytest.raises(CallExit):
            gen_server.call(gen_server.start(kind, None), 0)
    found = {key: value for key, value in samples(node).items() if key[0] == "otpy_crashes_total"}
    error = ("error", "ZeroDivisionError")
    assert len(found) == 101
    assert found["otpy_crashes_total", ("class", "other"), error] == 30
    assert "division by zero" not in generate_latest(registry).decode()


def test_met_04_counters_of_what_is_known_begin_with_0(node, start_supervised, quiet_log):
    election = MemoryServer()

    class Chief(Leader, election=Memory("chief", election)):
        def init(self, arg, /):
            return Ok(arg)

    metrics.registry(node)
    crontab = [("0 0 1 1 *", print, {"name": "yearly"})]
    start_supervised((Cron, {"crontab": crontab, "ledger": MemoryLedger()}))
    start_supervised((Chief, None))
    pid = start_supervised((Orders, None))
    child = ("child", "tests.metrics.test_metrics.Orders")
    restarts = next(key for key in samples(node) if key[:2] == ("otpy_child_restarts_total", child))
    gave_up = ("otpy_supervisor_gave_up_total", restarts[2])
    failed = ("otpy_cron_runs_total", ("entry", "yearly"), ("outcome", "failed"))
    done = ("otpy_cron_runs_total", ("entry", "yearly"), ("outcome", "done"))
    late = ("otpy_cron_late_seconds_count", ("entry", "yearly"))
    lost = ("otpy_leader_changes_total", ("election", "chief"), ("reason", "expired"))
    found = samples(node)
    assert [found[key] for key in (restarts, gave_up, failed, done, late, lost)] == [0] * 6
    with pytest.raises(CallExit):
        gen_server.call(pid, 0)
    eventually(lambda: samples(node)[restarts] == 1)
    cron.run_now("yearly")
    eventually(lambda: samples(node)[done] == 1)
    assert samples(node)[failed] == 0
    elected = ("otpy_leader_changes_total", ("election", "chief"), ("reason", "elected"))
    eventually(lambda: samples(node)[elected] == 1)
    assert samples(node)["otpy_leader", ("election", "chief")] == 1


def test_cli_01_and_met_03_a_command_that_looks_is_no_peer(mesh):
    mesh.start("a")
    a = mesh.nodes["a"]
    with inspecting([a.name], cookie=COOKIE, directory=mesh.directory) as cluster:
        assert [one["state"] for one in cluster.ask("node")] == ["ready"]
        found = samples(a)
        assert found["otpy_peers",] == 0
        assert not [key for key in found if "look-" in str(key)]


def test_met_04_the_series_of_a_peer_end_5_minutes_after_it_has_gone(mesh, monkeypatch):
    a, b = mesh.start("ab").nodes.values()
    peer = {"peer": b.name}
    assert sample(a, "otpy_peer_busy_total", **peer) == 0
    b.stop()
    # A loss is counted just after the peer is removed.
    eventually(lambda: any(key[0] == "otpy_peer_losses_total" for key in samples(a)))
    assert sample(a, "otpy_peers") == 0
    lost = {key: value for key, value in samples(a).items() if key[0] == "otpy_peer_losses_total"}
    assert list(lost.values()) == [1]
    now = a.clock.now
    monkeypatch.setattr(a.clock, "now", lambda: now() + 240.0)
    assert sample(a, "otpy_mesh_bytes_total", direction="sent", **peer) > 0
    monkeypatch.setattr(a.clock, "now", lambda: now() + 301.0)
    assert not [key for key in samples(a) if ("peer", b.name) in key]


def test_the_metrics_keep_nothing_of_a_peer_that_the_mesh_has_forgotten(node):
    found = collector.Metrics(node)
    found._gone["pod@127.0.0.1"] = node.clock.now() - collector.GONE_PEER_TIME - 1
    found.read()
    assert not found._gone


def leaders(nodes, election):
    return sum(sample(node, "otpy_leader", election=election) or 0 for node in nodes)


def test_met_05_one_node_of_a_healthy_cluster_leads(mesh):
    nodes = list(mesh.start("abc").nodes.values())
    trees = []
    for node in nodes:
        with node.attached():
            trees.append(process.spawn(tree))

    def said():
        return sorted(str(sample(node, "otpy_leader", election="warmer")) for node in nodes)

    eventually(lambda: said() == ["0.0", "0.0", "1.0"])  # each candidate begins at its own time
    leader = next(node for node in nodes if sample(node, "otpy_leader", election="warmer"))
    leader.stop()
    left = [node for node in nodes if node is not leader]
    eventually(lambda: leaders(left, "warmer") == 1)


def tree():
    """Run a supervision tree until the node stops."""
    supervisor.start_link([(Warmer, None)], strategy="one_for_one")
    process.sleep(float("inf"))


def test_met_05_the_rules_say_nobody_leads_two_lead_and_a_problem_lasts(tmp_path):
    shutil.copy(metrics.ALERTS, tmp_path / "alerts.yml")
    its_candidates = "`otpy names` shows its candidates, and which nodes do not see each other."
    (tmp_path / "test.yml").write_text(RULES.replace("{its_candidates}", its_candidates))
    check = subprocess.run(
        [needs.program("promtool"), "test", "rules", "test.yml"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert check.returncode == 0, check.stdout + check.stderr


RULES = """
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - interval: 30s
    input_series:
      # "well" changes its leader, "none" has none from minute 5 on, "gone" goes with its only node,
      # "two" has a second one from minute 5 on.
      - {series: 'otpy_leader{election="well",instance="a"}', values: '1x10 0x40'}
      - {series: 'otpy_leader{election="well",instance="b"}', values: '0x10 1x40'}
      - {series: 'otpy_leader{election="none",instance="a"}', values: '1x9 0x40'}
      - {series: 'otpy_leader{election="none",instance="b"}', values: '0x50'}
      - {series: 'otpy_leader{election="gone",instance="a"}', values: '1x9 stale'}
      - {series: 'otpy_leader{election="two",instance="a"}', values: '1x50'}
      - {series: 'otpy_leader{election="two",instance="b"}', values: '0x9 1x40'}
      - {series: 'otpy_leader{election="other",instance="a"}', values: '7x50'}
      # "blip" is over within a minute, "job" lasts until minute 5, and "store" goes on.
      - series: 'otpy_problem_seconds{kind="k",subject="blip",level="error",instance="a"}'
        values: '0 30 stale'
      - series: 'otpy_problem_seconds{kind="k",subject="job",level="warning",instance="a"}'
        values: '0+30x9 stale'
      - series: 'otpy_problem_seconds{kind="k",subject="store",level="error",instance="a"}'
        values: '0+30x50'
    alert_rule_test:
      - {eval_time: 30s, alertname: OtpyProblemLasts, exp_alerts: []}
      - eval_time: 2m
        alertname: OtpyProblemLasts
        exp_alerts:
          - exp_labels: {severity: warning, kind: k, subject: job, level: warning, instance: a}
            exp_annotations:
              summary: "job has the problem k"
              description: "`otpy ls` and the log of a show the present cause."
          - &store
            exp_labels: {severity: critical, kind: k, subject: store, level: error, instance: a}
            exp_annotations:
              summary: "store has the problem k"
              description: "`otpy ls` and the log of a show the present cause."
      - {eval_time: 6m, alertname: OtpyProblemLasts, exp_alerts: [*store]}
      - {eval_time: 4m, alertname: OtpyNobodyLeads, exp_alerts: []}
      - {eval_time: 4m, alertname: OtpyTwoLead, exp_alerts: []}
      - eval_time: 8m
        alertname: OtpyNobodyLeads
        exp_alerts:
          - exp_labels: {severity: critical, election: none}
            exp_annotations:
              summary: "Nobody leads none"
              description: "{its_candidates}"
          - exp_labels: {severity: critical, election: gone}
            exp_annotations:
              summary: "Nobody leads gone"
              description: "{its_candidates}"
      - eval_time: 8m
        alertname: OtpyTwoLead
        exp_alerts:
          - exp_labels: {severity: critical, election: two}
            exp_annotations:
              summary: "2 processes lead two"
              description: "`otpy names` shows who they are, and which nodes do not see each other."
  - interval: 30s
    input_series:
      - {series: 'otpy_problem_seconds{kind="cron_ledger",level="warning"}', values: '0+30x9'}
    promql_expr_test:
      - expr: count by (severity) (ALERTS)
        eval_time: 2m
        exp_samples: [{labels: '{severity="critical"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'otpy_problem_seconds{kind="orphan_running",level="error"}', values: '1 stale'}
      - {series: 'otpy_problem_seconds{kind="orphan_running",level="warning"}', values: '1 stale'}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 0s
        exp_samples: [{labels: '{alertname="OtpyOrphanRuns",severity="critical"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'otpy_task_overdue_seconds{function="charge"}', values: '0+30x20'}
      - {series: 'otpy_task_overdue_seconds{function="mail"}', values: '20x20'}
    promql_expr_test:
      - expr: count by (alertname, function) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="OtpyTaskOverdue",function="charge"}', value: 1}]
"""


def test_met_06_nodes_of_one_program_do_not_mix(quiet_log):
    with Node("a@127.0.0.1") as a, Node("b@127.0.0.1") as b:
        assert isinstance(metrics.registry(a), CollectorRegistry)
        assert metrics.registry(a) is metrics.registry(a) is not metrics.registry(b)
        with a.attached(), pytest.raises(CallExit):
            gen_server.call(gen_server.start(Orders, None), 0)
        crash = {"class": "tests.metrics.test_metrics.Orders", "error": "ZeroDivisionError"}
        assert sample(a, "otpy_crashes_total", **crash) == 1
        assert sample(b, "otpy_crashes_total", **crash) is None
        with b.attached():
            assert metrics.registry() is metrics.registry(b)


@pytest.mark.parametrize("make", [metrics.collector, metrics.registry])
def test_the_default_registry_can_have_the_metrics_of_a_node(node, make):
    made = make()
    REGISTRY.register(made)
    try:
        with Node("b@127.0.0.1") as other:
            pages = [generate_latest(), generate_latest(metrics.registry(other))]
        pages.append(metrics._page(node)[0])
    finally:
        REGISTRY.unregister(made)
    for page in pages:
        assert page.count(b"\notpy_ready 1.0") == page.count(b"# TYPE python_info") == 1


def test_obet_09_an_event_that_cannot_be_counted_stops_no_metric(node, capture_reports):
    metrics.registry(node)
    node.events.emit("orphan_interrupted")
    node.events.emit("supervisor_gave_up", supervisor=["a list is no label"])
    node.events.emit("supervisor_gave_up", supervisor="shop")
    eventually(lambda: sample(node, "otpy_supervisor_gave_up_total", supervisor="shop") == 1)
    assert sample(node, "otpy_handlers_detached_total") == 0


def test_a_problem_has_a_series_while_it_lasts(node, quiet_log):
    problems = [Problem(node, logger("otpy.test"), "job", f"job-{one}") for one in range(130)]
    for problem in problems:
        problem.report("it fails")
    labels = {"kind": "job", "level": "warning"}
    found = {
        dict(key[1:]).get("subject"): value
        for key, value in samples(node).items()
        if key[0] in ("otpy_problems", "otpy_problem_seconds")
    }
    assert found[None] == 130
    assert 0 < found["other"] <= found["job-0"], "the age of the oldest, and no sum"
    for problem in problems[:-1]:
        problem.clear()
    assert sample(node, "otpy_problem_seconds", subject="job-0", **labels) is None
    assert sample(node, "otpy_problem_seconds", subject="job-129", **labels) > 0


def test_a_node_is_ready_until_it_drains(tmp_path):
    with start_node("a@127.0.0.1", directory=tmp_path, cookie=COOKIE) as node:
        assert sample(node, "otpy_ready") == 1
        node.drain()
        assert sample(node, "otpy_ready") == 0


def test_a_node_that_joins_the_others_by_itself_is_ready():
    with Node("a@127.0.0.1") as node, node.attached():
        start_mesh(node, network=Network())
        assert sample(node, "otpy_ready") == 1
        assert overview(node)["state"] == "ready"
        (ready,) = node.events.kept.since(event="node_ready")
        assert ready.data["reason"] == "started"


def test_a_node_is_not_ready_before_it_has_met_the_others(tmp_path, monkeypatch):
    seen = []

    def meet(node, *_):
        seen.append((overview(node)["state"], sample(node, "otpy_ready")))

    monkeypatch.setattr(start, "meet", lambda mesh, _: mesh.node.run(meet, mesh.node))
    with start_node("a@127.0.0.1", directory=tmp_path, cookie=COOKIE) as node:
        assert seen == [("starting", 0)]
        assert sample(node, "otpy_ready") == 1


def test_a_scrape_of_a_stopped_node_has_its_last_figures():
    with Node("a@127.0.0.1") as node:
        assert sample(node, "otpy_ready") == 1
        processes = sample(node, "otpy_processes", kind="green")
    assert sample(node, "otpy_ready") == 0
    assert sample(node, "otpy_processes", kind="green") == processes


def test_a_green_process_can_scrape(node):
    """It would wait for ever if its scheduler had to read the figures."""
    found = []
    process.spawn(lambda: found.append(sample(node, "otpy_ready")), green=True)
    eventually(lambda: found == [1])


def test_5_minutes_are_the_limit():
    assert collector.GONE_PEER_TIME == 300.0


NODES_OF_A_COLLECTOR = """
from otpy import BadArgument, Node, metrics

collector = metrics.collector()
assert not collector.collect()
with Node():
    assert "otpy_ready" in [family.name for family in collector.collect()]
    with Node():
        try:
            collector.collect()
        except BadArgument as error:
            print(error)
"""


def test_a_collector_finds_the_only_node_and_refuses_to_choose_among_several(tmp_path):
    done = programs.run([PYTHON, "-c", NODES_OF_A_COLLECTOR], env=own_home(tmp_path))
    assert "several nodes" in done.stdout
