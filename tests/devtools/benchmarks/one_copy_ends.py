"""The Celery project of ``one_copy.py``, whose beat and worker write to the witness file."""

import os
import time

from celery import Celery, signals

JOB_TIME = 1.0  # seconds

app = Celery("shop", broker=os.environ["BROKER"])
app.conf.task_default_queue = os.environ["WHO"]
app.conf.beat_schedule = {"job": {"task": "job", "schedule": 0.25, "options": {"expires": 1}}}


def note(event: str) -> None:
    with open(os.environ["WITNESS"], "a") as file:
        file.write(f"{os.environ['WHO']} {event}\n")


@app.task(name="job")
def job() -> None:
    note("works")
    time.sleep(JOB_TIME)
    job.delay()
    note("done")


@signals.beat_init.connect
def note_each_job_sent(**_: object) -> None:
    signals.after_task_publish.connect(lambda **_: note("works"), weak=False)


@signals.worker_ready.connect
def send_a_job(**_: object) -> None:
    job.delay()
