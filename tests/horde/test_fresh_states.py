"""A first state is saved if it holds a value that the next ``init`` would not make again."""

import datetime as dt
import os
import random
import secrets
import time
import uuid
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from functools import partial, wraps
from random import randint
from secrets import token_hex
from time import time_ns
from uuid import uuid4

import attrs
import msgspec
import pydantic
import pytest

from otpy import GenServer, Ok, gen_server, horde

PATIENT = 60.0  # seconds; for a busy machine
RANDOM = random.SystemRandom()


@dataclass
class Token:
    value: uuid.UUID = field(default_factory=uuid4)


@dataclass
class Created:
    at: datetime = field(default_factory=lambda: datetime.now(UTC))


@dataclass
class Outer:
    inner: Created = field(default_factory=Created)


@dataclass
class Late:
    code: str = ""

    def __post_init__(self):
        self.code = token_hex()


class Model(pydantic.BaseModel):
    at: datetime = pydantic.Field(default_factory=partial(datetime.now, UTC))


class Struct(msgspec.Struct):
    name: str = ""
    at: float = msgspec.field(default_factory=time.time)


@attrs.define
class Defined:
    code: str = attrs.Factory(secrets.token_hex)


def new_code():
    return "".join(secrets.choice("abcdef") for _ in range(30))


def load(key):
    began = time.monotonic()
    headers = {"request": uuid4()}
    assert time.monotonic() >= began
    assert headers
    return {"user": key}


class Invitation(GenServer):
    @gen_server.request(read_only=True)
    def show(self, state):
        return state

    def code(self):
        return new_code()


def importing(self, key):
    from uuid import uuid4 as make

    return Ok(make())


def logged(function):
    return wraps(function)(lambda *arguments: function(*arguments))


async def awaiting(self, key):
    token = uuid4()
    return Ok(token)


FRESH = {
    "uuid": lambda self, key: Ok({"token": uuid.uuid4().hex}),
    "secrets": lambda self, key: Ok(secrets.token_urlsafe()),
    "imported secrets": lambda self, key: Ok(token_hex()),
    "random": lambda self, key: Ok(random.random()),
    "imported random": lambda self, key: Ok([randint(0, 10**9) for _ in "ab"]),
    "generator": lambda self, key: Ok(RANDOM.random()),
    "urandom": lambda self, key: Ok(os.urandom(8)),
    "time": lambda self, key: Ok(time.time()),
    "imported time": lambda self, key: Ok(time_ns()),
    "datetime": lambda self, key: Ok(dt.datetime.now(UTC)),
    "date": lambda self, key: Ok(date.today()),
    "helper": lambda self, key: Ok(self.code()),
    "local import": importing,
    "async": awaiting,
    "decorated": logged(importing),
    "factory": lambda self, key: Ok(Token()),
    "nested factory": lambda self, key: Ok([Outer()]),
    "__post_init__": lambda self, key: Ok(Late()),
    "pydantic": lambda self, key: Ok(Model()),
    "msgspec": lambda self, key: Ok(Struct()),
    "attrs": lambda self, key: Ok(Defined()),
    "handed_over": lambda self, key: Ok(horde.handed_over(Token())),
}
REPEATABLE = {
    "empty": lambda self, key: Ok([]),
    "loaded": lambda self, key: Ok(load(key)),
    "derived id": lambda self, key: Ok(uuid.uuid5(uuid.UUID(int=1), key)),
    "fixed date": lambda self, key: Ok((datetime(2020, 1, 1, tzinfo=UTC), time.sleep(0))),
    "given field": lambda self, key: Ok(Token(value=uuid.UUID(int=1))),
    "validated": lambda self, key: Ok(Model.model_validate({"at": 0})),
}


@pytest.fixture(autouse=True)
def carts(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="h", store=f"sqlite:///{tmp_path}/keys.db"))


def server_with(init, name):
    """Return a class that can be found by its name, as a durable server's class must."""
    name = f"Invitation_{name.replace(' ', '_')}"
    return globals().setdefault(name, type(name, (Invitation,), {"init": init}))


def show(cls):
    return horde.call("h", (cls, "ann"), cls.show(), PATIENT)


@pytest.mark.parametrize("name", FRESH)
def test_a_fresh_value_is_saved_before_a_caller_sees_it(name):
    cls = server_with(FRESH[name], name)
    first = show(cls)
    assert horde.stored_keys("h", cls) == [(cls, "ann")]
    horde.stop("h", (cls, "ann"))
    assert show(cls) == first


@pytest.mark.parametrize("name", REPEATABLE)
def test_a_state_that_init_can_make_or_load_again_is_not_saved(name):
    cls = server_with(REPEATABLE[name], name)
    show(cls)
    horde.stop("h", (cls, "ann"))
    assert horde.stored_keys("h", cls) == []


class Base(Invitation):
    init = importing


class Extending(Base):
    def init(self, key):
        return super().init(key)


class Replacing(Base):
    def init(self, key):
        return Ok(None)


def test_an_inherited_init_counts_only_if_it_is_called():
    show(Extending)
    show(Replacing)
    assert [len(horde.stored_keys("h", cls)) for cls in (Extending, Replacing)] == [1, 0]
