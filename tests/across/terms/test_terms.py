"""A term ends whole, and somebody leads again: on real threads, event loops and OS processes.

A *cell* is a kind of child, its executor, what its holder is doing, how its term ends, and who is
there to follow (``cells.py``). If only the same node can follow, the second of two endings comes
while the old code is still held. Otherwise it meets the successor, which is then held in its turn.

**Never two** (``rules.py``):

- After a resignation, a deploy, a crash or a kill, no code of the old term runs once the successor
  has begun, unless otpy has waited for that code as long as the manual says.
- After a lost lease no callback begins, except one that otpy had already decided to call. Loops and
  linked tasks end within three seconds. A candidate on the same node waits for the old code.
- No transaction of the old term commits after one of the successor, whichever code has sent it.
- The ticks of a ``Global`` server count on from the database's last number, without a repeat.

These are laws, under which the check still demands the rule on commits:

- otpy stops no plain thread, and no executor's job of a lost term. The thread of a ``Leader`` that
  is elected again must be able to commit.
- A stage empties its mailbox after a lost lease.
- A task that traps exits has five seconds. So has a named server that no exit signal ends.
- A holder learns of a deleted key or an unregistered name only a moment later.
- A former ``Leader`` handles casts. Of a ``Global`` server, only the ticks need the lease.

The one exception to the rule on commits is the thread of a ``Task`` that has crashed.

**Never none** (``play.py``):

- Somebody works within 10 seconds after the last fault, or 20 under a ``Global`` name.
- Another node does so even while the old node is frozen or cut off, or the old code hangs.
- The node that does not lead in the end can take over, and a node that drains does not.
- No supervision tree fails, a call that waits for the successor gets its reply, and an outage alone
  restarts no ``Global`` server.

**Nothing is left.** Within 15 seconds, no process, thread, orphan, timer, OS process, unanswered
call or problem of an old term remains. The same holds for all terms once the trees have stopped.

These seconds leave out the stalls of the machine. A failed cell is played again only if a stall or
a lease that has expired by accident may be the cause.

``python -m tests.across.terms --log CELL`` repeats a cell that has failed.
"""

from contextlib import closing

import pytest

from otpy.testing._fork_server import ForkServer
from tests.across.terms.cells import ENDINGS, matching, sample
from tests.across.terms.play import PRELOAD, play_all, started_postgres
from tests.helpers.cpu_time import not_charged
from tests.helpers.seeds import seed

pytestmark = [pytest.mark.linux, pytest.mark.timeout(3600)]
SEED = seed("OTPY_TERMS_SEED")


def check(cells, postgres, at_once):
    assert cells
    with closing(ForkServer(preload=PRELOAD if postgres else PRELOAD[:1])) as forks:
        faults = play_all(cells, postgres, forks, at_once)
    if lines := [f"{cell}: {fault}" for cell, fault in faults.items()]:
        pytest.fail("\n".join([f"{len(lines)} of {len(cells)} cells:", *lines]), pytrace=False)


@pytest.fixture(scope="module")
def postgres():
    pytest.importorskip("sqlalchemy")
    with not_charged():
        server = started_postgres()
    with closing(server):
        yield server


@pytest.mark.always
def test_a_sample_holds_in_sqlite():
    cells = matching("*-lost_key-same", "*-freeze-same", "*-resignation-other")
    usable = [
        cell
        for cell in cells
        if cell.family == "elected"
        and not (cell.needs_postgres or cell.child == "actor" or cell.executor == "isolated")
    ]
    check(sample(usable, groups=3, size=12, seed=SEED), None, at_once=3)


@pytest.mark.every_case
@pytest.mark.parametrize(
    "pattern",
    [
        "*-freeze-other",
        "global_*-outage-other",
        "[!gq]*-deploy-other",
        "[!gq]*-kill-same",
        "[!g]*-*+*-same",
    ],
    ids=["freeze", "outage", "deploy", "kill", "two_endings"],
)
def test_a_sample_holds_in_postgres(postgres, pattern):
    check(sample(matching(pattern), groups=3, size=16, seed=SEED), postgres, at_once=2)


def test_the_most_delicate_cells_hold_in_postgres(postgres):
    cells = matching(
        "[las]*r-thread-thread-freeze-other",
        "leader-*-timers-freeze-other",
        "server-[tga]*-backlog-freeze-other",
        "global_server-thread-[ih][da]*-freeze-other",
        "global_server-isolated-job-freeze-other",
        "server-isolated-hanging-lost_key-same",
    )
    check(cells, postgres, at_once=2)


@pytest.mark.long
@pytest.mark.parametrize("ending", ENDINGS)
def test_each_cell_holds(postgres, ending):
    check(matching(f"*-{ending}-*"), postgres, at_once=2)
