"""The application of the drill of a backlog: a leader that works while its flag is set."""

import time

from otpy import Leader, Redis, Reply, gen_server
from otpy.testing._cluster_node import start_tree

JOB_TIME = 0.01  # seconds


def children(url):
    class Mailer(Leader, election=Redis("mailer", url, ttl=2), name="mailer"):
        elected_at = None
        leads = False

        def init(self, arg):
            self.jobs = []
            return super().init(arg)

        def elected(self, state, lease):
            self.elected_at = self.elected_at or time.monotonic()
            self.leads = True

        def surrendered(self, state):
            self.leads = False

        def handle_cast(self, job, state):
            self.jobs.append((job, self.leads, time.monotonic()))
            time.sleep(JOB_TIME if self.leads else 0)

        def handle_call(self, attribute, from_, state):
            return Reply(getattr(self, attribute))

    return [Mailer]


def start(url):
    return start_tree(children(url), {})


def feed(count):
    for job in range(count):
        gen_server.cast("mailer", job)


def read(attribute):
    return gen_server.call("mailer", attribute, timeout=30)
