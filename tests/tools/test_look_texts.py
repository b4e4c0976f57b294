"""Texts for a terminal: what control characters, wide characters and figures become."""

import io

import pytest

from otpy.tools.look.events import described
from otpy.tools.look.finding import Short
from otpy.tools.look.output import Output
from otpy.tools.look.screen import _split
from otpy.tools.look.text import (
    clean,
    columns,
    cut,
    duration,
    pad,
    period,
    plural,
    rate,
    size,
    table,
    uptime,
)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("orders", "orders"),
        ("\x1b[2J", r"\x1b[2J"),
        ("a\nb\tc\x00", r"a\nb\tc\x00"),
        ("\u202egnp.exe", r"\u202egnp.exe"),
        ("漢字 é <b>", "漢字 é <b>"),
    ],
)
def test_control_characters_are_escaped_and_others_stay(text, shown):
    assert clean(text) == shown
    assert clean(f"{text}\n", keep="\n").endswith("\n")
    assert clean(f"{text}\ud800").endswith("\\ud800")


def test_widths_are_counted_in_columns():
    assert columns("漢字") == 4
    assert columns("e\u0301") == 1
    assert cut("漢字漢字", 5) == "漢字…"
    assert cut("orders", 6) == "orders"
    assert pad("漢字", 6, right=True) == "  漢字"
    lines = table(("NAME", "QUEUE"), [("漢字", "7"), ("orders", "1000")], " >")
    assert lines == ["NAME    QUEUE", "漢字        7", "orders   1000"]


def test_figures_have_units_and_unknown_ones_a_dash():
    assert [uptime(one) for one in (None, 8, 312, 11520, 273600)] == [
        *("-", "8s", "5m 12s", "3h 12m", "3d 4h")
    ]
    assert [period(one) for one in (None, 12, 60, 2460, 7200, 259200)] == [
        *("-", "12 s", "1 min", "41 min", "2 h", "3 d")
    ]
    assert [size(one) for one in (None, 999, 61e6, 999.9e6, 12e9)] == [
        *("-", "999 B", "61 MB", "1.0 GB", "12 GB")
    ]
    assert [duration(one) for one in (0.0031, 1.24, 2460)] == ["3.1 ms", "1.2 s", "41 min"]
    assert [rate(one) for one in (None, 0, 0.25, 9.96, 410.2)] == ["-", "0", "0.2", "10", "410"]


def test_the_short_text_of_a_node_is_used_only_where_it_is_clear():
    short = Short(["a@10.0.0.1", "b@10.0.0.1", "b@10.0.0.2"])
    assert short.pid("a@10.0.0.1.40") == "a.40"
    assert short.pid("b@10.0.0.1.40") == "b@10.0.0.1.40"
    assert short.node("a@10.0.0.1") == "a"
    assert short.full("a.4") == "a@10.0.0.1.4"
    assert short.full("shop.Orders") == "shop.Orders"


def test_keys_are_read_from_what_a_terminal_sends():
    assert _split("a\x1b[A\x1b[6~\x1b[1;5C\r\x1b") == ["a", "up", "page down", "enter", "escape"]


def test_a_character_that_the_output_cannot_encode_ends_no_command():
    stream = io.TextIOWrapper(io.BytesIO(), "ascii", errors="backslashreplace")
    Output(stream, {}, as_json=False).line("└─ 漢字")
    assert stream.buffer.getvalue() == b"`- \\u6f22\\u5b57\n"


def test_one_thing_is_no_plural():
    assert [plural(count, "event") for count in (0, 1, 2000)] == [
        "0 events",
        "1 event",
        "2,000 events",
    ]


def test_a_stack_is_shown_with_the_innermost_place_first():
    lines = [
        '  File "/shop/a b.py", line 8, in _loop\n    go(1)\n',
        '  File "s.py", line 3, in sell\n',
    ]
    told = described({"stack": lines, "child": ["pg", "pg"]}, Short([]))
    assert told == 'child="pg, pg" stack="s.py:3 sell < /shop/a b.py:8 _loop"'
    assert (
        described({"stack": ["a.py:1 f", "b.py:2 g"]}, Short([])) == 'stack="b.py:2 g < a.py:1 f"'
    )
