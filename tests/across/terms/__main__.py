"""Play cells of the check: ``python -m tests.across.terms 'leader-*-timers-freeze-*'``."""

import argparse
import sys
from contextlib import ExitStack, closing

from otpy.testing._fork_server import ForkServer
from tests.across.terms.cells import matching, sample
from tests.across.terms.play import PRELOAD, play_all, started_postgres


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="+", help="CHILD-EXECUTOR-DOING-ENDING-FOLLOWER")
    parser.add_argument("--sample", type=int, help="play only so many cells of each ending")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--at-once", type=int, default=3, help="plays that run at the same time")
    parser.add_argument("--sqlite", action="store_true", help="hold the elections in SQLite")
    parser.add_argument("--log", action="store_true", help="show the logs and the records")
    args = parser.parse_args()
    cells = [one for one in matching(*args.patterns) if not (args.sqlite and one.needs_postgres)]
    if not cells:
        parser.error("no cell matches")
    if args.sample:
        cells = sample(cells, len(cells), args.sample, args.seed)
    with ExitStack() as stack:
        postgres = None if args.sqlite else stack.enter_context(closing(started_postgres()))
        forks = stack.enter_context(
            closing(ForkServer(preload=PRELOAD[: 1 if args.sqlite else None]))
        )
        faults = play_all(cells, postgres, forks, args.at_once, args.log)
    print(f"{len(cells) - len(faults)} cells hold, {len(faults)} fail")
    return bool(faults)


if __name__ == "__main__":
    sys.exit(main())
