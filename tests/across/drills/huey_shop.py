"""The huey project of ``test_real_programs.py``, whose worker is always busy with a job."""

import os
import time

from huey import SqliteHuey

JOB_TIME = 1.0  # seconds

huey = SqliteHuey(filename="huey.db")


def note(event):
    with open(os.environ["WITNESS"], "a") as file:
        file.write(f"{os.environ['WHO']} {event}\n")


@huey.task()
def job():
    note("works")
    time.sleep(JOB_TIME)
    job()
    note("done")


@huey.on_startup()
def send_a_job():
    job()
