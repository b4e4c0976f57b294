"""The service with an election and a cron job, which both need only the database ``STORE``."""

import os

from otpy import GenServer, Ok, supervisor
from otpy.cron import Cron
from otpy.election import Postgres
from tests.joining.hosts.programs import service

STORE = os.environ["STORE"]


class Elected(GenServer):
    def init(self, arg):
        print("the elected child starts")
        return Ok(None)


def note(slot):
    print(f"the slot <{slot.id}> runs")


CRONTAB = [("* * * * * *", note)]
elected = supervisor.child_spec(Elected, election=Postgres("elected", STORE, ttl=60))
children = [elected, (Cron, {"crontab": CRONTAB, "ledger": STORE}), *service.children]
