"""The commands that go on: ``otpy top`` in a terminal, ``otpy trace`` and ``otpy events -f``."""

import argparse
import io
import itertools
import json
import os
import re
import signal
import termios
import types

import pytest

from otpy.tools.look import top
from otpy.tools.look.output import Output
from otpy.tools.look.top import COLUMNS
from tests.helpers.stopping import stop
from tests.helpers.waiting import until
from tests.tools.looking import CALL
from tests.tools.running import LIBRARY


def test_cli_08_a_process_that_ends_meanwhile_is_no_error(alone):
    alone.start("b")
    with alone.begin("trace", "orders") as command:
        alone.until_traced()
        alone.crash()
        out, err = command.communicate()
    assert "call   Buy(sku='bad', n=1)" in out
    assert "the process has ended: KeyError: 'sku'" in err
    assert command.returncode == 0


def test_cli_12_top_shows_the_busiest_processes_once(shop):
    shop.eval("c", "(store.GO.clear(), otpy.process.spawn(store.toil))")
    works = re.compile(r"^c\.\d+ +store.toil +[1-9]\d*%", re.MULTILINE)
    try:
        until(lambda: works.search(shop.look("top", "--once")), timeout=60)
        (headline, head, *lines), (_, _, *of_b) = (
            shop.look("top", *words, "--once").splitlines() for words in ([], ["b"])
        )
        with shop.begin("top", "--json") as command:
            first = json.loads(command.stdout.readline())
    finally:
        shop.eval("c", "store.GO.set()")
    assert re.match(r"3 nodes  \d+ processes  [\d,.]+ messages/s  \d+ wait", headline)
    assert head.split() == [*COLUMNS, "DOING"]
    assert any(re.match(r"c\.\d+ +store.toil +\d+%", line) for line in lines)
    busy = [int(share) for line in lines for share in re.findall(r" (\d+)%", line)[:1]]
    assert busy == sorted(busy, reverse=True)
    assert busy[0] > busy[-1]
    assert any(re.match(r"b\.\d+ +store.Orders +\d+%", line) for line in lines)
    assert of_b
    assert all(re.match(r"b\.\d+ ", line) for line in of_b)
    assert {"pid", "name", *COLUMNS.values(), "doing", "line"} <= first.keys()
    assert first["busy_ratio"] > 0.0


def processes(number):
    """Return the rows of so many processes."""
    unknown = ("name", "busy_ratio", "messages_per_second", "queued_change", "restarts", "line")
    row = {"class": "shop.Orders", "doing": "waiting", "queued": 0, **dict.fromkeys(unknown)}
    return [row | {"pid": f"a@host.{one}"} for one in range(number)]


class Many:
    """A cluster with a node that has 2,000 processes."""

    known = ()

    def ask(self, question, most, **options):
        return [{"node": "a@host", "error": None, "items": processes(most or 2_000)}]


@pytest.mark.parametrize(("all", "number"), [(False, 1_000), (True, 2_000)])
def test_cli_05_all_processes_are_printed_as_json_if_asked_for(all, number):
    stream = io.StringIO()
    options = argparse.Namespace(on=None, once=True, all=all)
    assert top.run(Many(), options, Output(stream, {}, as_json=True)) == 0
    assert len(stream.getvalue().splitlines()) == number


def test_cli_12_the_selected_process_is_on_the_screen_also_below_silent_nodes():
    live = top.Top(Many(), None, types.SimpleNamespace(size=(100, 10)))
    silent = [{"node": f"{short}@host", "error": "timeout"} for short in "bc"]
    rows = [{"node": "a@host", **row} for row in processes(6)]
    live.snapshot = top.Snapshot(silent, rows)
    for _ in rows:
        live._press("down")
    (selected,) = (text for text, style in live._page() if style == top.SELECTED)
    live._press("enter")
    assert selected.startswith(live.inspected["pid"])


def is_as_before(terminal):
    return termios.tcgetattr(terminal.tty) == terminal.first_mode


def test_cli_12_top_is_live_and_obeys_its_keys(shop, terminal):
    pid = shop.pid("orders")
    top = terminal("top")
    top.prints("\x1b[?1049h", "sorted by BUSY, every 2 s", "3 nodes", " of ")
    top.clear().press(">")
    top.prints("sorted by MSG/S")
    top.clear().press("<<")
    top.prints("sorted by CLASS")
    top.clear().press(f"/{pid}")
    top.prints(f"filter: {pid}_")
    top.clear().press("\r")
    top.prints(f"1 of 1 with '{pid}'")
    top.clear().press(" ")
    top.prints(", held")
    top.clear().press("\r")
    top.prints('store.Orders "orders"', "state        {'left': 4}")
    top.clear().press("q")
    top.prints(f"1 of 1 with '{pid}'")
    top.clear().press("\x1b")
    top.prints("LeaseRestarter")
    top.clear().press("q")
    assert top.wait() == 0
    assert "\x1b[?1049l" in top.text
    assert is_as_before(top)


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 0), (signal.SIGTERM, 143)])
def test_cli_12_a_signal_gives_the_terminal_back(terminal, number, code):
    top = terminal("top")
    top.prints("sorted by BUSY")
    assert not is_as_before(top)
    if number == signal.SIGINT:
        top.clear().press("\x03")
    else:
        top.process.send_signal(number)
    assert top.wait() == code
    assert "\x1b[?1049l" in top.text
    assert is_as_before(top)
    assert "Traceback" not in top.text


MISTAKE = """
from otpy.tools.look import top


def take(*args, **options):
    raise LookupError("a mistake in otpy")


top.take = take
"""


def test_cli_12_an_error_gives_the_terminal_back(terminal, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(MISTAKE)
    path = os.pathsep.join([str(tmp_path), LIBRARY])
    top = terminal("top", preload=None, PYTHONPATH=path, PYTHON_COLORS="0")  # a plain traceback
    assert top.wait() == 1
    assert is_as_before(top)
    assert "LookupError: a mistake in otpy" in top.text.partition("\x1b[?1049l")[2]


def test_cli_15_trace_shows_messages_and_replies(shop):
    with shop.begin("trace", "orders", "--match", "x1", "-n", "2") as command:
        shop.until_traced()
        shop.eval("b", f"{CALL}('orders', store.Buy('other'))")
        shop.eval("b", f"{CALL}('orders', store.Buy('x1', 2))")
        out, err = command.communicate()
    call, reply = out.splitlines()
    assert re.match(r"[\d:.]+  call   Buy\(sku='x1', n=2\) +from b\.\d+$", call)
    assert re.match(r"[\d:.]+  reply  \('sold', 'x1'\) +to b\.\d+, [\d.]+ m?s$", reply)
    assert "2 events; -n shows more" in err
    shop.until_traced(False)


def test_cli_15_nothing_is_left_of_a_trace_that_is_killed(shop):
    with shop.begin("trace", "orders") as command:
        shop.until_traced()
        command.kill()
    shop.until_traced(False)


def test_cli_17_events_are_followed_on_all_nodes(shop):
    with shop.begin("events", "-f", "shop.paid", "--json") as command:
        for node in ("a", "c"):
            shop.eval(node, "node.events.emit('shop.paid', euros=3)")
            event = json.loads(command.stdout.readline())
            assert (event["node"][0], event["data"]) == (node, {"euros": 3})
        command.send_signal(signal.SIGINT)
        command.communicate()
    assert command.returncode == 0


def test_cli_17_a_node_that_starts_again_is_followed(alone):
    alone.start("a", "b")
    with alone.begin("events", "-f", "shop.paid", "--json") as command:
        alone.eval("b", "[node.events.emit('shop.seen') for _ in range(100)]")
        alone.eval("b", "node.events.emit('shop.paid', euros=1)")
        assert json.loads(command.stdout.readline())["data"] == {"euros": 1}
        alone.nodes["b"].close()
        alone.start("b")
        alone.eval("b", "node.events.emit('shop.paid', euros=2)")
        assert json.loads(command.stdout.readline())["data"] == {"euros": 2}
        command.send_signal(signal.SIGINT)
        _, errors = command.communicate()
    assert errors == ""


MANY = """threading.Thread(daemon=True, target=lambda: [
    (node.events.emit("shop.seen"), time.sleep(0.05)) for _ in range(1_200)
]).start()"""


def test_cli_17_a_node_that_joins_is_followed_while_events_come(alone):
    alone.start("a")
    with alone.begin("events", "-f", "--json") as command:
        alone.eval("a", MANY)
        alone.start("b")
        nodes = (json.loads(line)["node"] for line in command.stdout)
        assert any(node == "b@127.0.0.1" for node in itertools.islice(nodes, 1_000))


def test_cli_12_top_goes_on_when_a_node_hangs_or_ends(alone):
    alone.start("a", "b")
    with alone.terminal("top") as top:
        top.prints("2 nodes")
        stop(alone.programs["b"])
        top.prints("! b does not answer", "1 node ")
        alone.nodes["b"].close()
        top.clear().press(">")
        top.prints("sorted by MSG/S", "1 node ")
        top.clear().press("q")
        assert top.wait() == 0
