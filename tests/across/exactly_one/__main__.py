"""Play cells of the matrix: ``python -m tests.across.exactly_one 'pool-*-freeze'``."""

import argparse
import fnmatch
import gc
import logging
import random
import sys
import time

from tests.across.exactly_one.cells import all_cells, pairwise, refusal
from tests.across.exactly_one.play import fault_of


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="*", help="of cells; by default those of a usual run")
    parser.add_argument("--sample", type=int, help="play only so many of them")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--log", action="store_true", help="show the log of the nodes")
    args = parser.parse_args()
    if args.log:
        logging.basicConfig(level=logging.INFO, format="%(created).3f %(message)s")
    else:
        logging.disable()
    by_id = {str(cell): cell for cell in all_cells()}
    matching = [by_id[one] for pattern in args.patterns for one in fnmatch.filter(by_id, pattern)]
    cells = matching if args.patterns else pairwise()
    if not cells:
        parser.error("no cell matches")
    if args.sample:
        cells = random.Random(args.seed).sample(cells, min(args.sample, len(cells)))
    gc.freeze()
    gc.set_threshold(20_000)
    failed = refused = 0
    for cell in cells:
        if fault := fault_of(cell, args.seed):
            failed += 1
            print(f"{cell}: {fault}", flush=True)
        elif refusal(cell):
            refused += 1
    held = len(cells) - failed - refused
    print(f"{held} hold, {refused} are refused, {failed} fail; {time.process_time():.0f} s of CPU")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
