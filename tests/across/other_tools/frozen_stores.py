"""A program that uses a database while freezes begin and end: ``frozen_stores.py URL``."""

import datetime as dt
import itertools
import logging
import sys
import threading

from freezegun import freeze_time

from otpy import Leader, election, horde, supervisor
from otpy.testing import eventually
from tests.across.other_tools.frozen_shop import Order

URL = sys.argv[1]
FREEZES = 12
terms, failures, saved = [], [], []


class Chief(Leader, election=election.in_database("chief", URL, ttl=30)):
    def elected(self, state, lease):
        terms.append(lease)


def save_dates(is_over):
    try:
        for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
            date = dt.datetime.now(dt.UTC)
            horde.call("shop", (Order, number % 5), Order.keep(date), 60)
            assert horde.call("shop", (Order, number % 5), Order.state(), 60).value == date
            assert election.leader(Chief, 60) == chief
            saved.append(date)
    except BaseException as error:
        failures.append(error)
        raise


def wait_for_saves():
    count = len(saved)
    eventually(lambda: failures or len(saved) > count + 1, 60)


logging.basicConfig(stream=sys.stdout, level=logging.ERROR)
supervisor.start_link([horde.child_spec(name="shop", store=URL), Chief])
eventually(lambda: terms, 60)
chief = election.leader(Chief, 60)
is_over = threading.Event()
client = threading.Thread(target=save_dates, args=[is_over])
client.start()
for day in ["2020-01-01", "2140-01-01"] * (FREEZES // 2):
    with freeze_time(day):
        wait_for_saves()
    wait_for_saves()
is_over.set()
client.join()
print(failures, len(terms), sorted({date.year for date in saved} & {2020, 2140}))
