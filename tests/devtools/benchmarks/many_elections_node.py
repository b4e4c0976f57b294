"""A node with elections, hordes and ``Cron`` in one database: ``URL ELECTIONS HORDES``."""

import sys
from functools import partial

import otpy
from otpy import Cron, GenServer, Ok, Reply, election, horde, supervisor


class Counter(GenServer):
    def init(self, key):
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply(count, count + 1)


def use(hordes: list[str]) -> None:
    """Save a state in each horde."""
    for name in hordes:
        horde.call(name, (Counter, "key"), "add")
    print("started", flush=True)


def tick() -> None:
    """The cron job, whose runs the ledger records."""


def main(url: str, elections: int, hordes: int) -> None:
    names = [f"horde{number}" for number in range(hordes)]
    leaders = [
        supervisor.child_spec((Counter, n), id=n, election=election.in_database(f"job{n}", url))
        for n in range(elections)
    ]
    otpy.run(
        [
            *leaders,
            *(horde.child_spec(name=name, store=url) for name in names),
            (Cron, {"crontab": [("* * * * * *", tick)], "ledger": url}),
            (otpy.Task, partial(use, names)),
        ]
    )


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
