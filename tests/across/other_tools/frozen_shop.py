"""Servers that work with dates, for ``frozen_cases.py`` and the OS processes that it starts."""

import asyncio
import datetime as dt
import sys
from dataclasses import dataclass, field

import sqlalchemy as sa

from otpy import GenServer, Ok, gen_server, horde, process, ra

PAYMENTS = sa.Table(
    "payments", sa.MetaData(), sa.Column("id", sa.String, primary_key=True), sa.Column("day")
)


def now():
    return dt.datetime.now(dt.UTC)


@dataclass
class State:
    value: object = None
    events: list = field(default_factory=list)


class Order(GenServer):
    def init(self, key):
        return Ok(State())

    @gen_server.request
    def keep(self, state, value):
        state.value = value

    @gen_server.request(read_only=True)
    def state(self, state):
        return state

    @gen_server.request
    def set_alarm(self, state, when):
        horde.set_alarm(when)

    @gen_server.request(read_only=True)
    def alarm(self, state):
        return horde.get_alarm()

    def handle_alarm(self, state):
        state.events.append("alarm")

    @gen_server.request
    def set_timer(self, state, when):
        horde.start_task(Order.note("timer"), after=when)

    @gen_server.request
    def set_task(self, state, when):
        horde.start_task(echo, "task", after=when, then=Order.note)

    @gen_server.request
    def note(self, state, event):
        state.events.append(event)


class Trial(Order):
    """Saves itself at its first start, so a needless start would bring it back after a deletion."""

    def init(self, key):
        horde.set_alarm(now() + dt.timedelta(days=30))
        return Ok(State())


class Payment(Order):
    row = horde.Row(PAYMENTS, lambda state: {"day": dt.date.fromordinal(state.value)})


def echo(value):
    return value


def text_of(date):
    return f"{type(date)} {date.isoformat()} fold={getattr(date, 'fold', None)}"


def described(values):
    """Return what an OS process without a freeze makes of some dates."""
    return [text_of(value) for value in values], "freezegun" in sys.modules


def remind(listener, *dates):
    process.send(listener, dates)


class Calendar(ra.Machine):
    def init(self, config):
        return ()

    def apply(self, meta, command, state):
        return (*state, command), command


class Silent(GenServer):
    def handle_call(self, request, from_, state):
        return gen_server.NoReply(state)


class Napper(GenServer):
    @gen_server.request
    async def nap(self, state):
        await asyncio.sleep(0.01)
        return "awake"


class Clock(GenServer, name="clock"):
    @gen_server.request
    def today(self, state):
        return dt.date.today()
