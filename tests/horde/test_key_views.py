"""The labels of keys, and the JSON form of states."""

import json
from collections import deque
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from http import HTTPStatus
from pathlib import PurePosixPath
from uuid import UUID

import pytest

from otpy._inspection._key_labels import key_from, label_of
from otpy.horde._tools.views import JsonForm


@dataclass
class Login:
    user: str
    token: str


@pytest.mark.parametrize(
    "key",
    [7, -7, 2**70, None, b"\xff", UUID(int=7), (), ("a", (UUID(int=7), -1)), "", " a", "(x)", "\0"],
)
def test_a_key_and_the_string_that_looks_like_it_have_their_own_labels(key):
    for one in (key, label_of(key), str(key)):
        assert key_from(label_of(one)) == one


def test_ordinary_strings_have_no_quotes():
    keys = ["ann@example.com", "007", "o'hara", "two words"]
    assert [*map(label_of, keys)] == keys


@pytest.mark.parametrize(
    ("value", "form"),
    [
        (Login("ann", "t"), {"user": "ann", "token": "t"}),
        ({7: "a", "7": "b"}, [[7, "a"], ["7", "b"]]),
        ({date(2030, 1, 2): Decimal("1.10")}, {"2030-01-02": "1.10"}),
        (deque([{1}, b"\xff", float("nan")]), [[1], "/w==", "nan"]),
        ((timedelta(minutes=1), HTTPStatus.OK, PurePosixPath("/a")), [60, 200, "/a"]),
    ],
)
def test_the_json_form(value, form):
    assert json.loads(json.dumps(JsonForm(with_secrets=True).of(value), allow_nan=False)) == form


def test_a_pydantic_model_has_its_fields_and_extras():
    pydantic = pytest.importorskip("pydantic")

    class User(pydantic.BaseModel, extra="allow"):
        pin: pydantic.SecretStr

    user = User(pin="1234", age=3)
    assert JsonForm(with_secrets=False).of(user) == {"pin": "***", "age": 3}
