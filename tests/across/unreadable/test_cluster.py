"""Names, groups, locks, broadcasts and requests between two releases of a program."""

import pytest

from otpy import (
    At,
    CallExit,
    GroupJoin,
    PubSub,
    RemoteError,
    TaskSupervisor,
    erpc,
    global_,
    pg,
    process,
    pubsub,
    rpc,
    self_pid,
    task,
    task_supervisor,
)
from otpy._inspection.cluster import inspecting
from tests.across.unreadable.two_releases import (
    NEW,
    OLD,
    SEEN,
    deploying,
    install,
    make,
    no_crash,
    problems,
    seen,
)


def hold(name, quorum=None):
    """Return a process that holds a global name, or None if the name is taken."""

    def holder():
        process.send(starter, global_.register_name(name, self_pid(), quorum=quorum))
        process.exit(make(process.receive(str)))

    starter = self_pid()
    pid = process.spawn(holder)
    return pid if process.receive(bool) else None


@pytest.mark.parametrize("leased", [False, True])
def test_a_name_is_free_although_the_exit_reason_of_its_holder_cannot_be_read(cluster, leased):
    c = deploying(cluster, __name__, NEW, OLD, lease_time=1.0)
    quorum = c.nodes if leased else None
    pid = c.wait_for(lambda: c.call("a", hold, "leader", quorum))
    c.wait_for(lambda: c.call("b", global_.whereis_name, "leader") == pid)
    c.call("a", process.send, pid, "Coupon('expired')")
    c.wait_for(lambda: c.call("b", global_.whereis_name, "leader") is None)
    c.wait_for(lambda: c.call("b", hold, "leader", quorum))


def lock(text, nodes):
    """Return a process that holds a lock until it gets a message, or None."""

    def holder():
        try:
            process.send(starter, global_.set_lock(make(text), nodes, 0))
        except CallExit as error:
            process.send(starter, error.reason)
        process.receive()
        global_.del_lock(make(text), nodes)
        SEEN.append("released")
        process.receive()

    starter = self_pid()
    pid = process.spawn(holder)
    return process.receive(), pid


def test_a_lock_excludes_others_although_a_node_cannot_read_its_requester(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    there = [c.name("b")]
    taken, pid = c.call("a", lock, "('file', Coupon('me'))", there)
    assert taken is True
    assert c.call("b", lock, "('file', 'other')", there)[0] is False
    c.call("b", install, NEW)
    c.call("a", process.send, pid, "release")
    c.wait_for(lambda: c.call("a", seen))
    assert c.call("b", lock, "('file', 'other')", there)[0] is True


def test_a_lock_is_taken_on_the_nodes_that_can_read_its_resource_and_fails_without_any(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    assert c.call("a", lock, "(Coupon('file'), 1)", None)[0] is True
    assert c.call("a", lock, "(Coupon('file'), 2)", None)[0] is False
    assert c.call("a", lock, "(Coupon('other'), 1)", [c.name("b")])[0][0] == "unreadable"


def join(group):
    pid = process.spawn(process.receive)
    pg.join(make(group), pid)
    return pid


def monitor_groups():
    def watcher():
        _, groups = pg.monitor_scope()
        SEEN.extend(f"+{group!r} {len(pids)}" for group, pids in groups.items())
        process.send(starter, "watches")
        while event := process.receive():
            SEEN.append(
                f"{'+' if type(event) is GroupJoin else '-'}{event.group!r} {len(event.pids)}"
            )

    starter = self_pid()
    process.spawn(watcher)
    process.receive(str)


def test_monitors_learn_the_members_of_a_group_once_it_can_be_read(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    c.multicall(c.nodes, pg.start)
    c.call("a", join, "Coupon('before')")
    c.call("a", join, "'first'")
    c.wait_for(lambda: c.call("b", pg.which_groups) == ["first"])
    c.call("b", monitor_groups)
    members = [c.call("a", join, "Coupon('after')") for _ in range(3)]
    c.call("a", process.exit, members[0], "kill")
    c.call("a", join, "'second'")
    c.wait_for(lambda: c.call("b", seen) == ["+'first' 1", "+'second' 1"])
    c.wait_for(lambda: "shop:Coupon" in c.call("b", problems).get("unreadable_values", ""))
    with inspecting(cookie=c.cookie, directory=c.directory) as looking:
        assert [one["error"] for one in looking.ask("names", timeout=30.0)] == [None, None]
    c.call("b", install, NEW)
    late = ["+Coupon(name='after') 2", "+Coupon(name='before') 1"]
    c.wait_for(lambda: sorted(c.call("b", seen)[2:]) == late)
    c.wait_for(lambda: not c.call("b", problems))
    no_crash(c)


def subscribe():
    def subscriber():
        pubsub.subscribe("news", "all")
        process.send(starter, "subscribed")
        while True:
            SEEN.append(repr(process.receive()))

    starter = self_pid()
    process.spawn(subscriber)
    process.receive(str)


def broadcast(node, messages):
    for message in make(messages):
        pubsub.direct_broadcast(node, "news", "all", message)


def test_a_broadcast_that_cannot_be_read_is_logged_and_the_others_arrive(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    c.start_all([(PubSub, {"name": "news"})])
    c.call("b", subscribe)
    c.call("a", broadcast, c.name("b"), "[1, Coupon('lost'), 2]")
    c.wait_for(lambda: c.call("b", seen) == ["1", "2"] and "shop:Coupon" in c.logs("b"))
    c.call("b", install, NEW)
    c.call("a", broadcast, c.name("b"), "[Coupon('read')]")
    c.wait_for(lambda: c.call("b", seen)[2:] == ["Coupon(name='read')"])


def results(node):
    """Ask another node in several ways for a value that cannot be read, and for one that can."""
    tasks = At("tasks", node)
    with pytest.raises(RemoteError, match="shop:Coupon is not loaded"):
        erpc.call(node, make, "Coupon('result')")
    assert "shop:Coupon is not loaded" in str(rpc.call(node, make, "Coupon('result')"))
    with pytest.raises(CallExit, match="shop:Coupon is not loaded"):
        task.await_(task_supervisor.async_nolink(tasks, make, "Coupon('result')"))
    outcomes = list(
        task_supervisor.async_stream_nolink(tasks, ["1", "Coupon('result')", "2"], make)
    )
    assert "shop:Coupon is not loaded" in str(outcomes[1])
    return [erpc.call(node, make, "0"), outcomes[0].value, outcomes[2].value]


def test_a_result_that_cannot_be_read_fails_only_its_own_request(cluster):
    c = deploying(cluster, __name__, NEW, OLD)
    c.start("a", [(TaskSupervisor, {"name": "tasks"})])
    assert c.call("b", results, c.name("a")) == [0, 1, 2]
    no_crash(c)
