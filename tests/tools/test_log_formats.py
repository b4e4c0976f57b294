"""What the two formats of ``otpy run`` make of a record, whatever data it holds."""

import json
import logging
from decimal import Decimal

import pytest

from otpy.tools.run.log_formats import JsonFormatter, TextFormatter

CONTROLS = ["\n", "\r", "\x1b[2J", "\x0b", "\x0c", "\x85", "\x9b", "\u2028", "\u202e", "\udc80"]


class Broken:
    def __str__(self):
        raise RuntimeError("no text")

    __repr__ = __str__


def record(message="paid", error=None, **extra):
    info = None if error is None else (type(error), error, None)
    log = logging.getLogger("shop")
    return log.makeRecord("shop", logging.INFO, "shop.py", 1, message, (), info, extra=extra)


def fields(**extra):
    found = json.loads(JsonFormatter().format(record(**extra)))
    assert (found.pop("level"), found.pop("logger")) == ("info", "shop")
    del found["time"], found["message"]
    return found


@pytest.mark.parametrize("control", CONTROLS, ids=ascii)
def test_data_begins_no_line_and_reaches_no_terminal(control):
    text = f"größe{control}forged"
    first, *others = TextFormatter().format(record(text, KeyError(1))).splitlines()
    assert "INFO shop: größe" in first
    assert all(line.startswith("    ") and line.isprintable() for line in others)
    assert first.isprintable()
    line = JsonFormatter().format(record(text, ValueError(text), item=text))
    assert line.isprintable()
    assert json.loads(line)["message"] == json.loads(line)["item"] == text


def test_json_has_the_fields_of_extra_and_no_others():
    assert fields() == {}
    extra = {"order": 4711, "cart": {"items": [{"sku": "a"}], 7: None}, "paid": True}
    assert fields(**extra, total=Decimal("1.50"), ratio=float("nan"), level="gold") == {
        "order": 4711,
        "cart": {"items": [{"sku": "a"}], "7": None},
        "paid": True,
        "total": "1.50",
        "ratio": "nan",
        "extra_level": "gold",
    }


def test_a_field_that_json_cannot_hold_costs_no_record():
    cycle = []
    cycle.append(cycle)
    assert set(fields(cycle=cycle, broken=Broken())) == {"cycle", "broken"}


def test_extra_shows_no_secret():
    found = fields(db_password="hunter2", store={"url": "postgresql://app:hunter2@db/shop"})
    assert found == {"db_password": "***", "store": {"url": "postgresql://app:***@db/shop"}}
