"""The options, variables, help and advice of ``otpy lead``."""

import os
import re
import signal

import pytest

from otpy import Command
from otpy.testing import eventually
from otpy.tools.run import options as of_run
from otpy.tools.run._early_options import early_options
from otpy.tools.run._lead import _election
from otpy.tools.run._lead_options import LEAD_OPTIONS, LeadParser, parse
from tests.helpers.os_processes import children_of, runs
from tests.helpers.stopping import stop
from tests.tools.leading import STARTED, UP

VARIABLES = {"OTPY_STOP_SIGNAL": "INT", "OTPY_FORWARD": "HUP", "OTPY_TTL": "30", "OTPY_ONCE": "1"}


def parsed(line, **variables):
    """Parse a line, and check that the guardian reads it as the node does."""
    words = [*line.split(" "), "--", "program", "--once", "--forward", "QUIT"]
    options, _ = parse(words, variables)
    assert early_options(words, variables) == (options.forward, options.once)
    return options


@pytest.mark.parametrize(
    ("line", "variables", "expected"),
    [
        ("job", {}, (15, set(), 5, False)),
        ("job", dict.fromkeys(VARIABLES, " "), (15, set(), 5, False)),
        ("job", VARIABLES, (2, {1}, 30, True)),
        ("job", {"OTPY_FORWARD": "hup, 2 QUIT\r", "OTPY_ONCE": "Yes\r"}, (15, {1, 2, 3}, 5, True)),
        ("job --stop-signal 3 --forward int --ttl 1.5 --no-once", VARIABLES, (3, {2}, 1.5, False)),
        ("--once job --forward=SIGHUP --f\r \r sigint\r", {}, (15, {1, 2}, 5, True)),
        ("job --once off", VARIABLES, (2, {1}, 30, False)),
        ("job --o 127.0.0.1:0", {}, (15, set(), 5, False)),
    ],
)
def test_flags_and_variables(line, variables, expected):
    options = parsed(line, **variables)
    assert (options.stop_signal, options.forward, options.ttl, options.once) == expected


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("--forward TERM", "SIGTERM always stops otpy"),
        ("--forward HUP --forward 9", "SIGKILL cannot be passed on"),
        *((f"--forward {name}", "cannot be passed on") for name in ("STOP", "CHLD", "SEGV")),
        ("--forward=", "expected the name or number of a signal"),
        ("--forward 0", "expected the name or number of a signal"),
        ("--stop-signal _IGN", "expected the name or number of a signal"),
        ("--stop-signal KILL", "SIGKILL cannot ask a program to stop"),
        ("--ttl 0.5", "--ttl 0.5: expected seconds from 1 to 86400"),
        ("--ttl 1e30", "expected seconds from 1 to 86400"),
        ("--ttl 60s", "as in 30"),
        ("--once --nodes 2", "leave out --nodes"),
        ("--foward HUP", "did you mean --forward?"),
    ],
)
def test_a_wrong_value_is_refused(words, text, capsys):
    early_options(words.split(), {})  # the guardian leaves the report to the node
    with pytest.raises(SystemExit, match="2"):
        parsed(f"job {words}")
    assert text in capsys.readouterr().err


def test_its_own_flags_make_no_abbreviation_ambiguous():
    for option in LEAD_OPTIONS:
        for end in range(3, len(option.flag) + 1):
            older = [one.flag for one in of_run.OPTIONS if one.flag.startswith(option.flag[:end])]
            assert len(older) != 1 or older[0] in of_run.FIRST_FLAGS


def test_otpy_run_does_not_read_the_variables():
    wrong = dict.fromkeys(VARIABLES, "nonsense")
    assert of_run.parse(["shop:children"], wrong) == of_run.parse(["shop:children"], {})
    assert of_run.misspelt(wrong) == []


def test_the_program_does_not_inherit_the_variables(hosts):
    variables = VARIABLES | {"OTPY_LEASE_TIME": "30", "OTPY_STOPSIGNAL": "INT"}
    text = hosts.lead("a", "job", "--", "env", variables=variables).ends(code=0)
    assert [name for name in variables if f"{name}=" not in text] == list(VARIABLES)
    assert "did you mean OTPY_STOP_SIGNAL?" in text
    assert "--ttl" not in text


def test_a_command_in_a_tree_inherits_the_variables(start_supervised, monkeypatch, journal):
    for name, value in VARIABLES.items():
        monkeypatch.setenv(name, value)
    start_supervised((Command, ["sh", "-c", 'env > "$0"; exec sleep 600', journal.path]))
    eventually(lambda: set(map("=".join, VARIABLES.items())) <= set(journal.lines()), timeout=60)


def test_the_flag_lease_time_gets_a_warning_even_with_its_default(hosts):
    text = hosts.lead("a", "job", "--lease=5", "--once", "--", "true").ends(code=0)
    assert re.search("WARNING.*--lease-time has no effect.*--ttl", text)


def test_the_help_fits_on_a_screen_and_names_only_real_options(capsys):
    with pytest.raises(SystemExit, match="0"):
        parse(["--help"], {})
    text = capsys.readouterr().out
    assert len(text.splitlines()) <= 24
    assert max(map(len, text.splitlines())) <= 80
    assert "otpy run --help" in text
    shown = set(re.findall(r"^  (--[\w-]+)", text, re.MULTILINE))
    assert {one.flag for one in LEAD_OPTIONS} <= shown <= {one.flag for one in LeadParser.options}


@pytest.mark.parametrize("store", ["postgres", pytest.param("mariadb", marks=pytest.mark.full_run)])
def test_a_long_lease_outlasts_the_usual_one_and_that_of_its_follower(
    hosts, journal, loop, database_servers, store
):
    hosts.elect_in(database_servers(store))
    name = f"long-{os.getpid()}"
    leader = hosts.lead("a", name, "--ttl", "600", *loop).prints(STARTED)
    hosts.lead("a", name, "--ttl", "1", *loop).prints("follows in")
    usual = hosts.lead("b", f"{name}-usual", "--", "sleep", "600").prints(STARTED)
    witness = int(re.search(rf"{STARTED}(\d+)", usual.text)[1])
    (node,) = children_of(leader.process.pid)
    stop(node, *children_of(usual.process.pid))
    eventually(lambda: not runs(witness), timeout=60)
    os.kill(node, signal.SIGCONT)
    journal.allow_end()
    assert journal.events() == ["ready"]
    leader.process.terminate()
    leader.ends(code=0)
    eventually(lambda: len(journal.pids()) > 1)
    assert journal.events()[:4] == ["ready", "signal", "clean", "ready"]


@pytest.mark.parametrize("url", ["sqlite:///elections.db", "redis://127.0.0.1"])
def test_the_other_stores_get_the_ttl_too(url):
    if url.startswith("redis"):
        pytest.importorskip("redis")
    assert _election("job", {"OTPY_ELECTION": url}, 30).seconds == 30


def test_a_name_that_is_taken_gets_no_advice_for_python(hosts, loop):
    hosts.lead("a", "job", "--name", "same", *loop).prints(UP)
    text = hosts.lead("a", "job", "--name", "same", *loop).ends(code=3)
    assert text.endswith("each node needs a name of its own\n")
