"""Leaders, the same for every way to elect: the ELEC lines of the contract."""

import logging
import threading
import time

import pytest

from otpy import (
    BadArgument,
    Global,
    Node,
    NoProcess,
    NoReply,
    Ok,
    Reply,
    StartError,
    election,
    gen_server,
    global_,
    process,
    supervisor,
)
from otpy.election import Leader, LeaderChanged, Memory, MemoryServer, Pg, _elector
from otpy.election._names import GlobalElection
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.names import pid_from_stored, pid_to_stored
from otpy.terms.pid import Pid
from otpy.testing import eventually
from tests.election.fixtures import STORES, Recording
from tests.election.leader_suite import (  # noqa: F401 - pytest finds them here
    events_of,
    leader_of,
    test_elec_01_every_election_calls_the_same_callbacks,
    test_elec_05_an_exception_in_elected_restarts_a_candidate,
    test_elec_06_losing_an_election_ends_nothing,
    test_elec_07_who_resigns_goes_to_the_end_of_the_queue,
)


def test_elec_04_callbacks_never_run_beside_each_other(nodes, log, start):
    busy = threading.Lock()

    server = MemoryServer()

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        def elected(self, who, lease):
            with lock_free(busy):
                log.append(lease.valid())
                server.delete("job")
                while lease.valid():
                    time.sleep(0.01)  # the term ends while this callback runs
                log.append("over inside")

        def surrendered(self, who):
            with lock_free(busy):
                log.append("surrendered")

    start(nodes[0], Job, "one")
    assert eventually(lambda: log[:3] == [True, "over inside", "surrendered"])


class lock_free:
    def __init__(self, lock):
        self.lock = lock

    def __enter__(self):
        assert self.lock.acquire(blocking=False), "two callbacks at once"

    def __exit__(self, *_):
        self.lock.release()


def test_elec_08_the_next_one_leads_when_surrendered_has_returned(nodes, log, start):
    class Job(Recording, election=Global("job")):
        def surrendered(self, who):
            time.sleep(0.3)
            super().surrendered(who)

    Job.log = log
    a, b = nodes
    one = start(a, Job, "one")
    assert eventually(lambda: leader_of(log) == "one")
    start(b, Job, "two")
    with a.attached():
        gen_server.stop(one)
    assert eventually(lambda: leader_of(log) == "two")
    assert log == [("one", "elected"), ("one", "surrendered"), ("two", "elected")]


def test_elec_09_a_killed_leader_is_replaced_at_once(nodes, log, start):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=60.0)):
        pass

    Job.log = log
    a, b = nodes
    one = start(a, Job, "one")
    start(b, Job, "two")
    assert leader_of(log) == "one"
    with a.attached():
        process.exit(one, "kill")
    assert eventually(lambda: ("two", "elected") in log)


def test_elec_10_an_observer_never_leads(nodes, leader_class, log, start):
    seen = []

    class Observer(leader_class, candidate=False):
        def handle_info(self, message, who):
            seen.append(message)

    a, b = nodes
    start(b, Observer, "observer")
    one = start(a, leader_class, "one")
    assert eventually(lambda: seen and seen[-1].leader == one)
    assert all(isinstance(message, LeaderChanged) for message in seen)
    with a.attached():
        process.exit(one, "kill")
    assert eventually(lambda: seen[-1].leader is None)
    assert events_of(log, "observer") == []


def test_elec_11_a_lease_ends_by_the_clock_alone(nodes, log, start):
    server = Silent()

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        pass

    Job.log = log
    one = start(nodes[0], Job, "one")
    with nodes[0].attached():
        lease = gen_server.call(one, "lease")
        assert lease.valid()
        server.silent = True
        assert eventually(lambda: not lease.valid())
        assert eventually(lambda: ("one", "surrendered") in log)
        server.silent = False
        assert eventually(lambda: log.count(("one", "elected")) == 2)
        assert not lease.valid()
        assert gen_server.call(one, "lease").token > lease.token


def test_elec_26_the_first_act_of_a_term_has_the_token_of_that_term(nodes, log, start):
    server = MemoryServer()
    acts = []

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        def elected(self, who, lease):
            acts.append((lease, lease.token, lease.valid()))

    Job.log = log
    start(nodes[0], Job, "one")
    for term in range(1, 4):
        assert eventually(lambda term=term: len(acts) == term)
        server.delete("job")
    assert eventually(lambda: len(acts) == 4)
    tokens = [token for _, token, _ in acts]
    assert tokens == sorted(set(tokens))
    assert [valid for _, _, valid in acts] == [True] * 4
    assert [(lease.token, lease.valid()) for lease, _, _ in acts[:3]] == [
        (token, False) for token in tokens[:3]
    ]


class Silent(MemoryServer):
    """A store that accepts requests and answers none of them while ``silent``."""

    silent = False

    def __getattribute__(self, name):
        if name in ("take", "keep", "holding") and object.__getattribute__(self, "silent"):
            process.sleep(60)
        return super().__getattribute__(name)


@pytest.mark.parametrize("name", STORES)
def test_elec_13_a_server_that_never_answers_ends_the_term(nodes, store_servers, name, log, start):
    server = store_servers(name)
    election = server.election(f"silent-{time.monotonic_ns()}", max(5.0, server.least_ttl))
    job = type("Job", (Recording,), {"log": log}, election=election)
    one = start(nodes[0], job, "one")
    assert eventually(lambda: leader_of(log) == "one")
    with nodes[0].attached():
        lease = gen_server.call(one, "lease")
        server.pause()
        try:
            assert eventually(lambda: ("one", "surrendered") in log)
            assert not lease.valid()
        finally:
            server.resume()
        assert eventually(lambda: leader_of(log) == "one")
        assert gen_server.call(one, "lease").token > lease.token


def test_a_follower_warns_if_the_token_goes_back(nodes, log, start, caplog):
    server = MemoryServer()
    server.last_token = 100
    server.take("job", "another", 600.0)

    class Job(Recording, election=Memory("job", server, ttl=0.05)):
        pass

    caplog.set_level("INFO", "otpy.election")
    start(nodes[0], Job, "one")
    eventually(lambda: "follows in 'job'" in caplog.text)
    server.last_token = 0
    server.take("job", "another", 600.0)
    eventually(lambda: "has gone back from 101 to 1," in caplog.text)


def test_elec_14_one_failed_renewal_is_no_loss(nodes, log, start):
    class FailsOnce(MemoryServer):
        failed = False

        def keep(self, *args):
            if not self.failed:
                self.failed = True
                raise StoreError("connection refused")
            return super().keep(*args)

    server = FailsOnce()

    class Job(Recording, election=Memory("job", server, ttl=10.0)):
        pass

    Job.log = log
    start(nodes[0], Job, "one")
    first = server.holding("job").until
    assert eventually(lambda: server.holding("job").until > first)
    assert server.failed
    assert log == [("one", "elected")]


def test_elec_14_a_wait_at_a_server_without_an_answer_begins_again(nodes, log, start):
    class Hangs(MemoryServer):
        """It never tells the first watch of a change, and does not answer the first renewal."""

        watches = 0
        failed = False

        def watch(self, name):
            self.watches += 1
            if self.watches > 1:
                super().watch(name)

        def keep(self, *args):
            if not self.failed:
                self.failed = True
                raise StoreError("no answer in time")
            return super().keep(*args)

    server = Hangs()

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        pass

    Job.log = log
    start(nodes[0], Job, "one")
    assert eventually(lambda: server.watches == 2, timeout=30.0)
    assert log == [("one", "elected")]


def test_elec_15_a_deleted_key_ends_the_term(nodes, log, start):
    server = MemoryServer()

    class Job(Recording, election=Memory("job", server, ttl=60.0)):
        pass

    Job.log = log
    start(nodes[0], Job, "one")
    server.delete("job")
    assert eventually(
        lambda: log[:3] == [("one", w) for w in ("elected", "surrendered", "elected")]
    )


def test_elec_15_a_change_is_noticed_after_an_error_in_the_wait_for_it(nodes, log, start):
    class Odd(MemoryServer):
        failed = False

        def watch(self, name):
            if not self.failed:
                self.failed = True
                raise KeyError("an answer that no server gives")
            super().watch(name)
            log.append("watched")

    server = Odd()

    class Job(Recording, election=Memory("job", server, ttl=600.0)):
        pass

    Job.log = log
    start(nodes[0], Job, "one")
    assert eventually(lambda: "watched" in log)
    server.delete("job")
    assert eventually(lambda: ("one", "surrendered") in log)


def test_elec_16_a_restarted_process_is_a_new_candidate(nodes):
    pids = [process.self_pid()]
    with nodes[0].attached():
        pids += [process.spawn(process.sleep, 0) for _ in range(2)]
    assert len({pid_to_stored(pid) for pid in pids}) == 3
    assert [pid_from_stored(pid_to_stored(pid)) for pid in pids] == pids
    assert pid_from_stored("host-1/etcdctl") == "host-1/etcdctl"
    elsewhere = Pid(1, "shop/a@10.0.0.1", 2, 3)
    assert pid_from_stored(pid_to_stored(elsewhere)) == elsewhere


def test_elec_17_a_leader_that_does_not_react_loses_its_term(nodes, log, start):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=5.0), stall_limit=0.3):
        pass

    Job.log = log
    one = start(nodes[0], Job, "one")
    with nodes[0].attached():
        lease = gen_server.call(one, "lease")
        go_on = threading.Event()
        gen_server.cast(one, go_on.wait)
        assert eventually(lambda: not lease.valid())
        go_on.set()
        assert eventually(lambda: log[:2] == [("one", "elected"), ("one", "surrendered")])


def test_elec_18_tokens_grow_from_leader_to_leader(nodes, log, start):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=5.0)):
        pass

    Job.log = log
    tokens = []
    for who in range(3):
        pid = start(nodes[0], Job, who)
        assert eventually(lambda who=who: leader_of(log) == who)
        with nodes[0].attached():
            lease = gen_server.call(pid, "lease")
            gen_server.stop(pid)
        tokens.append(lease.token)
        assert eventually(lambda lease=lease: not lease.valid())
    assert tokens == sorted(set(tokens))


def test_elec_20_names_and_groups_have_no_token(nodes, leader_class, log, start):
    one = start(nodes[0], leader_class, "one")
    assert eventually(lambda: leader_of(log) == "one")
    with nodes[0].attached():
        lease = gen_server.call(one, "lease")
        assert lease.valid()
        if isinstance(leader_class.election, (Global, Pg)):
            assert lease.token is global_.NO_TOKEN
        else:
            assert type(lease.token) is int


def test_elec_21_observers_see_every_leader_in_order(nodes, log, start):
    server, seen = MemoryServer(), []

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        pass

    class Observer(Job, candidate=False):
        def handle_info(self, message, who):
            seen.append((message.leader, message.token))

    Job.log = log
    a, b = nodes
    first = start(a, Job, "first")
    start(b, Observer, "observer")
    assert eventually(lambda: seen and seen[0][0] == first)
    second = start(b, Job, "second")
    with a.attached():
        gen_server.stop(first)
    assert eventually(lambda: seen[-1][0] == second)
    tokens = [token for leader, token in seen if leader is not None]
    assert tokens == sorted(tokens)


def test_elec_22_any_node_can_ask_who_leads(nodes, leader_class, log, start):
    a, b = nodes
    with b.attached():
        assert election.leader(leader_class) is None
        one = start(a, leader_class, "one")
        assert eventually(lambda: leader_of(log) == "one")
        assert eventually(lambda: election.leader(leader_class.election) == one)


def test_elec_23_a_store_that_is_down_is_no_failure(nodes, log, caplog, start):
    class Down(MemoryServer):
        down = True

        def take(self, *args):
            if self.down:
                raise StoreError("connection refused")
            return super().take(*args)

    server = Down()

    class Job(Recording, election=Memory("job", server, ttl=5.0)):
        pass

    Job.log = log
    one = start(nodes[0], Job, "one")
    with nodes[0].attached():
        assert gen_server.call(one, "lease") is None
    server.down = False
    assert eventually(lambda: leader_of(log) == "one")
    told = [record for record in caplog.records if "gives no answer" in record.getMessage()]
    assert len(told) == 1


def test_elec_23_a_lasting_failure_is_shown_with_its_present_cause(nodes, log, start):
    class Failing(MemoryServer):
        error = StoreError("connection refused")

        def take(self, *args):
            if self.error is not None:
                raise self.error
            return super().take(*args)

    def shows(level, text):
        found = nodes[0].problems.current()
        return [(one["level"], text in one["text"]) for one in found] == [(level, True)]

    server = Failing()
    start(nodes[0], type("Job", (Recording,), {"log": log}, election=Memory("job", server)), "one")
    for error, level, text in (
        (Failing.error, "warning", "gives no answer (connection refused)"),
        (StoreRefused("no such database"), "error", "refuses this candidate: no such database"),
        (KeyError("a bug"), "warning", "KeyError('a bug')"),
    ):
        server.error = error
        eventually(lambda level=level, text=text: shows(level, text), 20.0)
    server.error = None
    eventually(lambda: leader_of(log) == "one", 20.0)
    assert nodes[0].problems.current() == []


def test_a_key_that_a_lost_answer_has_left_with_an_ended_process_is_given_back(nodes, log, start):
    class LosesAnswers(MemoryServer):
        pid = None

        def take(self, *args):
            answer = super().take(*args)
            if self.pid is None or process.alive(self.pid):
                raise StoreError("no answer in time")
            return answer

    server = LosesAnswers()
    job = type("Job", (Recording,), {"log": log}, election=Memory("job", server, ttl=600.0))
    server.pid = start(nodes[0], job, "one")
    eventually(lambda: server.holding("job"))
    with nodes[0].attached():
        gen_server.stop(server.pid)
    eventually(lambda: server.holding("job") is None)
    assert log == []


def test_a_store_that_refuses_the_candidate_fails_the_start(nodes, start):
    class Refusing(MemoryServer):
        def take(self, *args):
            raise StoreRefused("no right to write job")

    class Job(Recording, election=Memory("job", Refusing())):
        pass

    with pytest.raises(StartError, match="no right to write job"):
        start(nodes[0], Job, "one")


def test_the_wait_for_a_global_name_leaves_no_monitor_behind(nodes):
    with nodes[0].attached() as me:
        holder = process.spawn(process.sleep, 60.0)
        assert global_.register_name("job", holder)
        watch = GlobalElection("job").watch("", time.monotonic)
        assert not any(watch.wait(0.01) for _ in range(5))
        process.exit(holder, "kill")
        assert watch.wait(10.0)
        global_.sync()  # so that a further message would have arrived
        assert process.info(me, "message_queue_len") == {"message_queue_len": 0}


def test_the_log_says_who_leads(nodes, log, start, caplog):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=5.0)):
        pass

    Job.log = log
    caplog.set_level(logging.INFO, "otpy.election")
    first = start(nodes[0], Job, "one")
    assert eventually(lambda: leader_of(log) == "one")
    start(nodes[1], Job, "two")
    with nodes[0].attached():
        gen_server.stop(first)
    assert eventually(lambda: leader_of(log) == "two")
    a, b = (node.name for node in nodes[:2])
    assert [text.partition(" with ")[0] for text in caplog.messages] == [
        f"{a} leads 'job'",
        f"{b} follows in 'job'",
        f"{a} no longer leads 'job' (stopped)",
        f"{b} leads 'job'",
    ]


def test_elec_24_each_step_is_an_event(nodes, log, start):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=5.0)):
        pass

    Job.log = log
    seen = []
    for event in ("elected", "surrendered"):
        nodes[0].events.attach(event, event, lambda event, data: seen.append((event, data)))
    one = start(nodes[0], Job, "one")
    with nodes[0].attached():
        gen_server.stop(one)
    assert eventually(lambda: len(seen) == 2)
    (first, began), (last, ended) = seen
    assert (first, last, began["election"], ended["reason"]) == (
        "elected",
        "surrendered",
        "job",
        "stopped",
    )
    assert began["token"] == ended["token"]
    assert 0 < began["seconds_left"] <= 5.0


def test_a_stopped_node_hands_over_before_it_disconnects(nodes, log, start):
    class Job(Recording, election=Memory("job", MemoryServer(), ttl=60.0)):
        pass

    Job.log = log
    a, b = nodes
    start(a, Job, "one")
    start(b, Job, "two")
    a.stop()
    assert eventually(lambda: ("two", "elected") in log)


def crash_link(pid):
    gen_server.cast(pid, lambda: process.spawn_link(exit_with_oops))


def exit_with_oops():
    process.exit("oops")


@pytest.mark.parametrize(
    "end",
    [
        crash_link,
        lambda pid: process.exit(pid, "shutdown"),
        lambda pid: process.exit(pid, "oops"),
        lambda pid: gen_server.cast(pid, exit_with_oops),
    ],
)
def test_surrendered_runs_whatever_ends_the_leader(nodes, log, start, end):
    class Job(Recording, election=Memory("job", MemoryServer())):
        pass

    Job.log = log
    one = start(nodes[0], Job, "one")
    with nodes[0].attached():
        process.exit(one, "normal")  # of another process: it means nothing, as for any process
        end(one)
        assert eventually(lambda: not process.alive(one))
    assert log == [("one", "elected"), ("one", "surrendered")]


@pytest.mark.parametrize("inside", [True, False])
def test_a_node_that_stops_ends_a_supervised_leader_once(nodes, log, inside):
    class Job(Recording, election=Memory("job", MemoryServer())):
        pass

    Job.log = log
    node = nodes[0]
    with node.attached():
        process.unlink(supervisor.start_link([(Job, "one")], strategy="one_for_one"))
        assert eventually(lambda: log)
        if inside:
            node.stop()
    node.stop()
    assert log == [("one", "elected"), ("one", "surrendered")]


def test_a_global_election_needs_a_cluster():
    class Job(Recording, election=Global("job")):
        pass

    with Node() as alone, alone.attached(), pytest.raises(StartError, match="start_node"):
        gen_server.start(Job, "one")


def test_an_elector_may_run_before_its_candidate_goes_on(nodes, log, start, monkeypatch):
    launched = _elector.launch

    def launch(*args, **options):
        found = launched(*args, **options)
        time.sleep(0.1)
        return found

    monkeypatch.setattr(_elector, "launch", launch)

    class Job(Recording, election=Memory("job", MemoryServer())):
        pass

    Job.log = log
    start(nodes[0], Job, "one")
    assert eventually(lambda: leader_of(log) == "one")


def test_a_process_that_does_not_lead_cannot_resign(nodes):
    with nodes[0].attached(), pytest.raises(NoProcess, match="not a Leader process"):
        election.resign()


def test_mistakes_are_named_where_they_are_made(nodes):
    with pytest.raises(BadArgument, match=r"expected an election such as election\.in_database"):
        type("Job", (Leader,), {}, election="job")

    class Without(Leader):
        def init(self, arg):
            return Ok(arg)

    with nodes[0].attached(), pytest.raises(BadArgument, match="has no election"):
        gen_server.start(Without, None)


def test_elec_25_a_ttl_that_the_store_cannot_keep_is_refused():
    assert Memory("job").ttl == 5.0
    with pytest.raises(BadArgument, match=r"at least 0\.01 seconds"):
        Memory("job", ttl=0)


def test_callbacks_may_change_the_state_and_be_coroutines(nodes, start):
    server, ended = MemoryServer(), []

    class Job(Leader, election=Memory("job", server, ttl=60.0)):
        def init(self, state):
            return Ok(state)

        async def elected(self, state, lease):
            return NoReply([*state, "elected"])

        def surrendered(self, state):
            return NoReply([*state, "surrendered"])

        async def handle_call(self, request, from_, state):
            return Reply(state)

        async def terminate(self, reason, state):
            ended.append(state)

    one = start(nodes[0], Job, [])
    with nodes[0].attached():
        assert eventually(lambda: gen_server.call(one, "state") == ["elected"])
        server.delete("job")
        assert eventually(
            lambda: gen_server.call(one, "state") == ["elected", "surrendered", "elected"]
        )
        gen_server.stop(one)
        assert ended == [["elected", "surrendered", "elected", "surrendered"]]


def test_a_result_that_surrendered_may_not_return_ends_the_process(nodes, start):
    server = MemoryServer()

    class Job(Leader, election=Memory("job", server, ttl=60.0)):
        def init(self, state):
            return Ok(state)

        def surrendered(self, state):
            return "done"

    one = start(nodes[0], Job, None)
    with nodes[0].attached():
        process.monitor(one)
        server.delete("job")
        assert "expected NoReply" in str(process.receive(timeout=30).reason)
