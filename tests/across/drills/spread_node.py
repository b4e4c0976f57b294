"""A node that runs partitions: ``python spread_node.py SETTINGS``, with the settings as JSON.

It appends its notes to a file that all nodes share. ``spreading.py`` starts it.
"""

import json
import sys
import time
from functools import partial
from importlib import import_module

import otpy
from otpy import election, supervisor
from tests.election.partitions import Partition, child


def django_election(database):
    import django
    from django.conf import settings

    if "mysql" in database["ENGINE"]:
        import_module("pymysql").install_as_MySQLdb()
    settings.configure(DATABASES={"default": database}, SECRET_KEY="spread" * 10)
    django.setup()
    from otpy.django import DatabaseElection

    return DatabaseElection


def main(host, notes, kinds, count, url=None, database=None, by_function=False, **options):
    """Run ``count`` partitions, whose workers take turns through the ``kinds``."""
    is_broken, lone = options.pop("is_broken", False), options.pop("lone", 0)
    if database is None:
        make = partial(election.in_database, url=(lambda: url) if by_function else url)
    else:
        make = django_election(database)

    def worker(name, number, options):
        partition = Partition(host, f"{name}-{number}", partial(report, notes), now, is_broken)
        return child(kinds[number % len(kinds)], partition, make(partition.name, **options))

    plain = {name: value for name, value in options.items() if name != "spread"}
    otpy.run(
        [
            *(worker("lone", number, plain) for number in range(lone)),
            *(worker("part", number, options) for number in range(count)),
            supervisor.child_spec((otpy.Task, partial(print, "started", flush=True)), id="started"),
        ]
    )


def report(notes, note):
    with open(notes, "ab", buffering=0) as file:
        file.write(f"{json.dumps(note)}\n".encode())


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
