"""A bank on Raft through every operation: no answered command is lost or applied twice.

Each drill has a short form, in which a fault lasts for some answers, and a long one, in which it
also outlasts the time-outs of the mesh and is repeated.
"""

import re
import shutil
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from otpy import RemoteError, ra
from otpy.testing import DrillFailed, eventually
from tests.across.drills.problems import await_problem
from tests.helpers.waiting import until

RELEASES = [Path(__file__).parent / "bank" / f"release_{number}" for number in (1, 2)]
NODES = "a@127.0.0.1 b@127.0.0.1 c@127.0.0.1"
ACCOUNTS = 5
PATIENT = 60.0  # seconds; for a busy machine
FAILOVER = 5.0  # seconds without an answer, at most, while a majority runs
NONE, KILLED = "^$", "noconnection"  # patterns for the errors that clients may get


@dataclass(frozen=True)
class Form:
    rounds: int
    seconds: float  # the least length of a fault
    answers: int  # during a fault, if a majority is left
    snapshot_entries: int
    is_strict: bool  # whether errors and pauses are limited; an overloaded machine causes both


@pytest.fixture(
    params=[
        pytest.param(Form(1, 0.0, 20, 50, False), id="short"),
        pytest.param(Form(3, 12.0, 200, 500, True), id="long", marks=pytest.mark.long),
        pytest.param(Form(10, 0.0, 20, 20_000, True), id="often", marks=pytest.mark.long),
    ]
)
def form(request):
    return request.param


def answers_of(journal, accounts):
    """Check that the accounts fit the journal; return the right answer to each request in it."""
    expected, answers = [(0, 0)] * ACCOUNTS, {}
    for number, cents in journal:
        assert abs(cents) == 100 + number % 97
        balance, bookings = expected[number % ACCOUNTS]
        expected[number % ACCOUNTS] = balance + cents, bookings + 1
        answers[number] = cents, balance + cents
    assert accounts == expected
    return answers


class Bank:
    """The bank under traffic."""

    def __init__(self, drill, form, withdraw="", failing="", **options):
        by_number = options.get("new_names") or options.get("network") == "netns"
        env = {
            "DATA": "{disk}",
            "NODES": "3" if by_number else NODES,
            "SNAPSHOT": form.snapshot_entries,
            "WITHDRAW": withdraw,
            "FAILING": failing,
        }
        self.form = form
        self.d = drill("bank:children", releases=RELEASES, env=env, **options)
        refusals = [ra.NotDone, ra.CommandFailed]
        self.clients = self.d.clients(
            "bank:request", interval=0.05, timeout=30.0, refusals=refusals
        )

    def rounds(self):
        """Yield for each round, and wait after it until all clients are answered again."""
        for number in range(self.form.rounds):
            yield number
            self.d.settle()

    def a_while(self):
        """Let a fault last, during which the bank must go on."""
        time.sleep(self.form.seconds)
        self.clients.wait(self.form.answers)

    def leader(self):
        return self.d.host(eventually(lambda: self.ask("a", "bank:leader"), PATIENT))

    def await_vote(self, host):
        """Wait until the new member of a host votes. Only then may the next disk be lost."""
        eventually(lambda: self.ask(host, "bank:voters") == 3, PATIENT)

    def await_health(self):
        """Wait until no problem of Raft is shown. A member checks its own only once a second."""
        until(lambda: not any("Raft" in line for line in self.d.problems()), PATIENT)

    def ask(self, host, function):
        try:
            return self.d.call(host, function)
        except RemoteError as error:
            raise AssertionError(f"{host}: {error}") from None

    def equal_books(self):
        first, *others = (self.ask(host, "bank:books") for host in self.d.hosts)
        assert others == [first, first]
        return first

    def audit(self, errors=".", pause=None, exits=0):
        """Check the witness's counts, and that the books of all members fit the answers.

        ``errors`` matches the errors that the operation may cause.
        """
        self.d.settle()
        self.clients.stop()
        self.leader()
        journal, accounts = until(self.equal_books, PATIENT)
        tally = self.clients.count(number for number, _ in journal)
        print(tally, *Counter(one.answer[:200] for one in tally.failed).most_common(3), sep="\n  ")
        pause = pause if self.form.is_strict else None
        tally.check(failed=None, exits=exits, pause=pause, named="bank|no node")
        if self.form.is_strict:
            assert [one for one in tally.failed if not re.search(errors, one.answer)] == []
        answers = answers_of(journal, accounts)
        answered = {one.number: one for one in self.clients.requests if one.outcome == "answered"}
        assert [one for one in answered.values() if one.answer != answers[one.number]] == []
        last_sent = 0.0
        for one in (answered[number] for number, _ in journal if number in answered):
            assert one.ended > last_sent, f"{one} stands behind a command that was sent after it"
            last_sent = max(last_sent, one.sent)
        return journal


NAMES = pytest.mark.parametrize("new_names", [False, True], ids=["same names", "new names"])


@NAMES
@pytest.mark.parametrize("pace", ["quick", "slow"])
def test_a_deploy_of_changed_classes_and_its_roll_back(drill, form, pace, new_names):
    bank = Bank(drill, form, new_names=new_names)
    between = bank.a_while if pace == "slow" else 0.0
    for _ in bank.rounds():
        bank.d.deploy(2, between=between)
        bank.clients.wait(form.answers)
        bank.d.roll_back(between=between)
    bank.audit(NONE, FAILOVER)


@pytest.mark.parametrize("withdraw", ["class", "tuple"])
@pytest.mark.parametrize("leader", ["a", "c"], ids=["new leader", "old leader"])
def test_a_deploy_whose_new_command_is_sent_at_once(drill, form, withdraw, leader):
    bank = Bank(drill, form, withdraw)
    d = bank.d

    def withdrawals(since):
        requests = [one for one in bank.clients.requests if one.sent > since]
        return {one.outcome for one in requests if one.host == "a" and one.number % 3 == 0}

    def while_both_releases_run():
        eventually(lambda: bank.ask(leader, "bank:lead"), PATIENT)
        since, outcome = time.monotonic(), "answered" if leader == "a" else "refused"
        time.sleep(form.seconds)
        eventually(lambda: outcome in withdrawals(since), PATIENT)

    d.deploy(2, between=while_both_releases_run)
    since = time.monotonic()
    eventually(lambda: "answered" in withdrawals(since), PATIENT)
    assert any(cents < 0 for _, cents in bank.audit())


@pytest.mark.parametrize("withdraw", ["class", "tuple"])
def test_a_member_that_is_rolled_back_behind_a_new_command_agrees_or_says_why(
    drill, form, withdraw
):
    bank = Bank(drill, form, withdraw)
    d = bank.d
    d.deploy(2)
    for _ in bank.rounds():
        d.deploy(1, "a")
        bank.a_while()
        until(lambda: any("bank" in line and "a@" in line for line in d.problems()), PATIENT)
        d.roll_back()
    bank.audit()
    bank.await_health()


def test_a_leader_is_killed_in_a_deploy_while_a_third_of_the_commands_fail(drill, form):
    """The old members raise on its withdrawals, too, and must not declare them failed."""
    bank = Bank(drill, form, "tuple", failing="yes")
    d = bank.d
    d.deploy(2, "a")
    for _ in bank.rounds():
        eventually(lambda: bank.ask("a", "bank:lead"), PATIENT)
        bank.clients.wait(form.answers)
        d.kill("a")
    d.deploy(2, ["b", "c"])
    assert any(cents < 0 for _, cents in bank.audit())


def test_an_operator_fails_what_the_last_leader_of_a_release_has_left_in_doubt(drill, form):
    bank = Bank(drill, form, failing="yes")
    d = bank.d

    def goes_on(since):
        for host in "ab":
            bank.ask(host, "bank:operate")
        return any(one.outcome == "answered" for one in bank.clients.requests if one.sent > since)

    d.deploy(2, ["a", "b"])
    for _ in bank.rounds():
        eventually(lambda: bank.ask("c", "bank:lead"), PATIENT)
        bank.ask("c", "bank:hang_before_a_failure")
        d.kill("c", lambda: eventually(partial(goes_on, time.monotonic()), PATIENT))
    d.deploy(2, "c")
    bank.audit()
    assert "ra.fail_command" in d.logs("a") + d.logs("b") or not form.is_strict


@NAMES
def test_all_nodes_stop_at_once_and_start_at_once(drill, form, new_names):
    bank = Bank(drill, form, new_names=new_names)
    for _ in bank.rounds():
        bank.d.restart(during=form.seconds)
        bank.clients.wait(form.answers)
        bank.d.kill()
    bank.audit(f"{KILLED}|no node is up")


@NAMES
def test_the_leader_is_killed_again_and_again(drill, form, new_names):
    bank = Bank(drill, form, new_names=new_names)
    for _ in bank.rounds():
        bank.d.kill(bank.leader(), bank.a_while)
        for _ in range(3):
            bank.d.kill(bank.leader())
    bank.audit(KILLED, FAILOVER)


@NAMES
def test_the_leader_is_replaced_by_a_host_with_an_empty_disk(drill, form, new_names):
    bank = Bank(drill, form, new_names=new_names)
    for _ in bank.rounds():
        leader = bank.leader()
        bank.d.replace(leader, bank.a_while)
        bank.await_vote(leader)
    bank.audit(KILLED, FAILOVER)


def test_the_store_of_the_leader_crashes_until_its_node_exits_and_is_restarted(drill, form):
    bank = Bank(drill, form)
    d = bank.d

    def crash(host, exits):
        with suppress(RemoteError, DrillFailed):  # the node is ending
            d.call(host, "bank:crash_store")
        return len(d.exits) > exits

    for _ in bank.rounds():
        eventually(partial(crash, bank.leader(), len(d.exits)), PATIENT)
    bank.audit(pause=FAILOVER, exits=None)


def test_a_damaged_disk_is_refused_at_every_restart_until_it_is_replaced(drill, form):
    bank = Bank(drill, form)
    d = bank.d
    for _ in bank.rounds():
        host, exits = bank.leader(), len(d.exits)
        d.stop(host)
        log = max(d.disk(host).glob("*.db"), key=lambda file: file.stat().st_size)
        log.write_bytes(zeros := bytes(log.stat().st_size))
        d.start(host, wait=False)
        bank.a_while()
        eventually(lambda: len(d.exits) >= exits + 3, PATIENT)  # noqa: B023
        assert [line for line in d.exits[exits:] if str(log) not in line] == []
        assert log.read_bytes() == zeros
        d.replace(host)
        bank.await_vote(host)
    bank.audit(NONE, FAILOVER, exits=None)


@NAMES
def test_a_restore_after_all_disks_are_lost(drill, form, new_names, tmp_path):
    bank = Bank(drill, form, new_names=new_names)
    d, file = bank.d, str(tmp_path / "bank.backup")

    def otpy(*words):
        done = d.otpy(*words)
        assert done.returncode == 0, done.stderr

    def lose_disks_and_restore():
        for host in d.hosts:
            shutil.rmtree(d.disk(host))
        otpy("restore", file, str(d.disk("b")), "--name", d.node("b"))
        gap.append(time.monotonic())

    bank.clients.wait(3 * form.answers)
    gap = [time.monotonic()]  # only the commands from the backup to the restore may be lost
    otpy("backup", "bank", file)
    bank.a_while()
    d.kill(during=lose_disks_and_restore)
    bank.await_vote("b")
    d.kill("b", bank.a_while)
    d.settle()
    bank.clients.stop()
    bank.leader()
    journal, accounts = until(bank.equal_books, PATIENT)
    answers = answers_of(journal, accounts)
    assert len(answers) == len(journal)
    for one in bank.clients.requests:
        if one.outcome == "answered" and (one.number in answers or not gap[0] < one.ended < gap[1]):
            assert one.answer == answers.get(one.number)


@pytest.mark.always
def test_the_leader_freezes(drill, form):
    bank = Bank(drill, form)
    for _ in bank.rounds():
        bank.d.freeze(bank.leader(), bank.a_while)
    bank.audit("no_quorum", FAILOVER)


@pytest.mark.parametrize("network", ["mesh", pytest.param("netns", marks=pytest.mark.long)])
def test_a_split_moves_from_the_leader_over_all_hosts(drill, form, network):
    bank = Bank(drill, form, network=network)
    for _ in bank.rounds():
        leader = bank.leader()
        bank.d.split(sorted(bank.d.hosts, key=lambda host: host != leader), bank.a_while)
    bank.audit("no_quorum", FAILOVER)


def test_a_lost_majority_is_named_while_it_lasts(drill, form):
    bank = Bank(drill, form)
    d = bank.d

    def until_it_is_named():
        eventually(lambda: "'bank' has no leader" in d.logs("c"), PATIENT)
        await_problem(d, "no leader")

    d.kill(["a", "b"], until_it_is_named)
    bank.audit()
    bank.await_health()
