"""``otpy.run`` in scripts. ``test_stops.py`` has the steps of its stop."""

import json
import logging
import signal
import socket
from contextlib import ExitStack, closing
from datetime import timedelta
from textwrap import dedent, indent

import pytest

from otpy import Static
from otpy.tools.run.options import OPTIONS, parse, parse_keywords
from tests.tools.running import Running

ISOLATED = "class Apart(Worker, isolated=True): pass"


@pytest.fixture
def script(tmp_path):
    """Start a script with this code under its guard. It has the names of ``shop.py``.

    A test that is about neither imports nor the exit saves time with ``fresh=False``.
    """
    with ExitStack() as stack:

        def start(code, top="", file="report.py", fresh=True, **variables):
            main = indent(dedent(code), "    ")
            source = f"import otpy\nfrom shop import *\n{top}\nif __name__ == '__main__':\n{main}"
            (tmp_path / file).write_text(source)
            program = Running(tmp_path, entry=(file,), fresh=fresh, **variables)
            stack.callback(program.close)
            return program

        yield start


@pytest.mark.parametrize(
    ("tree", "number"),
    [
        ("children", signal.SIGINT),
        pytest.param("Tree", signal.SIGTERM, marks=pytest.mark.always),
        ("App", signal.SIGHUP),
        ("make", signal.SIGTERM),
        ("'shop:one'", signal.SIGTERM),
    ],
)
def test_each_kind_of_tree_runs_in_the_scripts_process_until_a_signal(script, tree, number):
    program = script(f"otpy.run({tree})", top="tell('imported')")
    pid = program.child.pid
    program.until(f"report-{pid}@127.0.0.1 runs report as process {pid}")
    assert program.end(number) == 0
    assert program.text.count("ends ") == program.text.count("begins ") > 0
    assert program.lines.count("imported") == 1


@pytest.mark.parametrize(
    ("call", "code", "last_line"),
    [
        ("otpy.run(Job)", 0, ""),
        ("otpy.run(crashing)", 1, "the tree has ended by itself"),
        ("otpy.run(broken)", 3, "report did not start: child shop.Broken"),
        ("otpy.run(Worker)", 2, "expected a list of children"),
        ("otpy.run(one, nodes=2)", 2, "`otpy run report:NAME --nodes 2`"),
        ("os.environ['OTPY_NODES'] = '3'; otpy.run(one)", 2, "--nodes 3`"),
        ("otpy.run(one, shutdwon=2)", 2, "shutdown"),
        ("otpy.run(one, shutdown=-1)", 2, "expected seconds"),
        ("otpy.run(one, cookie='secret')", 2, "set OTPY_COOKIE"),
        ("import asyncio\nasync def main(): otpy.run(one)\nasyncio.run(main())", 2, "asgi.running"),
    ],
)
def test_the_exit_code_and_the_last_line_are_the_commands(script, call, code, last_line):
    program = script(call, fresh=False)
    assert program.end() == code, program.text
    assert last_line in program.lines[-1]


def test_keywords_win_over_variables_and_take_python_values(tmp_path):
    variables = {"OTPY_SHUTDOWN": "1", "OTPY_DRAIN": "2", "OTPY_NAME": "a"}
    given = {
        "shutdown": timedelta(minutes=1),
        "name": None,
        "log_level": logging.INFO,
        "names_per_minute": None,
        "watchdog": False,
        "state_dir": tmp_path,
    }
    words = ["app", "--shutdown=60", "--names-per-minute=none", "--no-watchdog"]
    expected = parse([*words, f"--state-dir={tmp_path}"], variables)
    assert parse_keywords("app", given, variables) == expected
    assert (expected.shutdown, expected.drain, expected.name) == (60, 2, "a")


def test_each_option_is_a_keyword_and_discovery_takes_texts_or_objects():
    defaults = {option.attribute: option.default for option in OPTIONS}
    assert parse_keywords("app", defaults, {}) == parse(["app"], {})
    static = Static(["a@127.0.0.1:9100"])
    assert parse_keywords("app", {"discovery": [static]}, {}).discovery == [static]
    assert len(parse_keywords("app", {"discovery": ["local", "gossip"]}, {}).discovery) == 2


@pytest.mark.parametrize("second", [signal.SIGINT, signal.SIGQUIT])
def test_a_second_signal_ends_the_program_at_once(script, second):
    program = script("otpy.run(unstoppable, shutdown=60)", fresh=False)
    program.until(" runs ")
    program.tell(signal.SIGTERM)
    program.until("stays")
    assert program.end(second) == 128 + second


def test_a_thread_cannot_keep_the_program_beyond_its_deadline(script):
    program = script("""
        threading.Thread(target=threading.Event().wait, name="poller").start()
        otpy.run(Job, shutdown=1)
    """)
    assert program.end() == 4
    assert "poller did not end" in program.lines[-1]


def test_a_caller_that_goes_on_has_its_signals_back_and_no_deadline(script):
    program = script("""
        try:
            otpy.run(Job, shutdown=1)
        except SystemExit:
            time.sleep(3)  # longer than the deadline and its grace
            tell("goes on")
            time.sleep(60)
    """)
    program.until("goes on")
    assert program.end(signal.SIGTERM) == -signal.SIGTERM


def test_a_forked_process_has_signals_of_its_own(script):
    program = script("otpy.run(forking)", fresh=False)
    program.until(f"child ended with {-signal.SIGTERM}", " runs ")
    assert program.end(signal.SIGINT) == 0


def test_an_isolated_child_imports_the_script_without_running_it(script):
    program = script("otpy.run([(Apart, 'apart')])", top=ISOLATED, file="my report.v2.py")
    program.until("begins apart", " runs my_report_v2")
    assert program.end(signal.SIGTERM) == 0
    assert program.text.count("begins") == program.text.count("ends apart") == 1


def test_an_isolated_child_refuses_a_call_outside_the_guard(script):
    program = script("pass", top=f"{ISOLATED}\notpy.run([(Apart, 'apart')])")
    assert program.end() == 3
    assert "it calls otpy.run while it is imported" in program.text


def test_the_scripts_logging_stays_unless_an_option_replaces_it(script):
    top = "import logging; logging.basicConfig(level='INFO', format='own %(message)s')"
    assert script("otpy.run([])", top).until(" runs ").startswith("own ")
    assert json.loads(script("otpy.run([])", top, OTPY_LOG_FORMAT="json").until(" runs "))


def test_after_dictconfig_the_log_says_who_leads_but_lists_no_starts(script):
    config = {
        "version": 1,
        "handlers": {"stderr": {"class": "logging.StreamHandler"}},
        "root": {"level": "INFO", "handlers": ["stderr"]},
    }
    program = script("otpy.run(one)", f"import logging.config; logging.config.dictConfig({config})")
    program.until(" runs ")
    assert program.end(signal.SIGTERM) == 0
    assert "leads: it has the name" in program.text
    assert "Start Call" not in program.text


def test_the_command_refuses_a_module_that_calls_the_function_at_its_import(tmp_path):
    (tmp_path / "report.py").write_text("import otpy\nchildren = []\notpy.run(children)")
    with closing(Running(tmp_path, "report:children")) as program:
        assert program.end() == 2
    assert '`if __name__ == "__main__":`' in program.lines[-1]


def test_a_second_signal_also_counts_while_python_waits_for_a_thread(script):
    program = script("""
        threading._register_atexit(lambda: (tell("exits"), time.sleep(60)))  # as a pool's does
        otpy.run(one, shutdown=60)
    """)
    program.until(" runs ")
    program.tell(signal.SIGTERM)
    program.until("exits")
    assert program.end(signal.SIGINT) == 128 + signal.SIGINT


@pytest.mark.linux
def test_systemd_learns_that_the_service_is_ready_and_that_it_stops(script):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(60)
        address = f"@{systemd.getsockname()[1:].decode()}"
        program = script("otpy.run(one)", fresh=False, NOTIFY_SOCKET=address)
        assert systemd.recv(1000).startswith(b"READY=1")
        assert program.end(signal.SIGTERM) == 0
        while not systemd.recv(1000).startswith(b"STOPPING=1"):
            pass
