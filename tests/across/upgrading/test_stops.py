"""The steps for the stop of a program."""

from tests.across.upgrading.steps import step

BACKLOG = """
import os, signal
import otpy
from otpy import GenServer, Task, gen_server, process

class Audit(GenServer, name="audit", shutdown={shutdown}):
    def handle_cast(self, event, state):
        process.sleep(0.02)

def burst():
    for event in range(50):
        gen_server.cast("audit", event)
    os.kill(os.getpid(), signal.SIGTERM)

otpy.run([Audit, (Task, burst)], shutdown=90)
"""


@step("dropped-casts", error="dropped ... casts to")
def test_a_stop_that_drops_casts_exits_with_4(release):
    code, _ = release.run(BACKLOG.format(shutdown=0.5))
    assert code == (0 if release.is_old else 4)
    release.runs(BACKLOG.format(shutdown=60))
