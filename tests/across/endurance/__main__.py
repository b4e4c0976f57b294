"""Run the nodes, disturb them, and print what held: ``python -m tests.across.endurance``."""

import argparse
import signal
import sys
import tempfile
import time
from pathlib import Path
from time import monotonic as now

from tests.across.endurance.nodes import Nodes
from tests.across.endurance.promises import report

PARTS = [0.02, 0.1, 0.4, 1.0]  # of the longest disturbance


def run(nodes, minutes, calm, longest):
    """Disturb the nodes again and again until the time is over."""
    end = now() + minutes * 60
    harms = [nodes.kill, nodes.terminate, nodes.pause, nodes.split, nodes.pause_and_kill]
    turn = []
    nodes.begin()
    while True:
        nodes.wait(nodes.random.uniform(0.5, 1.5) * calm)
        if now() > end - 2 * calm:
            break
        turn = turn or nodes.random.sample(harms, len(harms))
        nodes.disturb(turn.pop(), nodes.random.choice(PARTS) * longest)
    nodes.wait(end - now())
    nodes.finish()


def main():
    """Return the exit code: 0 if all promises held."""
    parser = argparse.ArgumentParser(prog="python -m tests.across.endurance", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--pace", type=float, default=2.5, help="seconds between pieces of work")
    parser.add_argument("--calm", type=float, default=40.0, help="seconds between disturbances")
    parser.add_argument("--longest", type=float, default=25.0, help="seconds of a disturbance")
    parser.add_argument("--folder", type=Path, help="for records and logs; by default a new one")
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the nodes end, too
    folder = given.folder or Path(tempfile.mkdtemp(prefix="otpy-endurance-"))
    folder.mkdir(parents=True, exist_ok=True)

    def say(text):
        print(time.strftime("%H:%M:%S"), text, flush=True)

    say(f"records and logs: {folder}")
    with Nodes(folder, given.pace, given.seed, say) as nodes:
        run(nodes, given.minutes, given.calm, given.longest)
    text, held = report(folder)
    print(text)
    return 0 if held else 1


if __name__ == "__main__":
    sys.exit(main())
