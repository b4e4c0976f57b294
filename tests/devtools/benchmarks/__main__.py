"""``python -m tests.devtools.benchmarks``: otpy beside its peers, in one run.

Rounds alternate between the candidates; the figure is the median. Ratios count,
absolute times depend on the machine. What every row must reach stands at its end.
"""

import argparse
import json
import multiprocessing
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from importlib.util import find_spec
from pathlib import Path

from tests.devtools.benchmarks import (
    backlog,
    beam,
    border,
    checked_requests,
    cluster,
    computing,
    cores,
    cron,
    cron_burst,
    cron_workers,
    defaults,
    durable,
    durable_web,
    elections,
    fence,
    groups,
    growth,
    horde,
    isolated,
    joining,
    key_costs,
    keys,
    last_saves,
    ledgers,
    local,
    looks,
    many_elections,
    methods,
    names,
    page,
    pools,
    pubsub,
    pytest_start,
    raft,
    raft_writes,
    redis_history,
    registry,
    remote,
    restarts,
    same_host,
    saved_keys,
    saved_requests,
    savina,
    scale,
    sizes,
    stages,
    startup,
    tables,
    task_queues,
    tasks,
    user_rows,
    values,
    watchers,
    web,
    workers,
)
from tests.devtools.benchmarks.plan import FOR_PAGE, FULL, QUICK, Plan
from tests.devtools.benchmarks.table import Figure, document, head, line

ROWS: dict[str, Callable[[Plan], list[Figure]]] = {
    "default_process": defaults.default_process,
    "beside_threads": defaults.beside_threads,
    "call": local.call,
    "call_method": methods.call,
    "cast": local.cast,
    "start_stop": local.start_stop,
    "restart_latency": restarts.restart_latency,
    "call_from_coroutine": local.call_from_coroutine,
    "beside_backlog": backlog.beside,
    "overload": backlog.overload,
    "await_backlog": sizes.backlog,
    "hogs": local.beside_hogs,
    "savina": savina.savina,
    "computing_call": computing.call,
    "computing_lease": computing.lease,
    "cores": cores.calls,
    "tasks": tasks.tasks,
    "isolated_start": isolated.start,
    "isolated_restart": isolated.restart,
    "isolated_call": isolated.call,
    "isolated_cores": isolated.cores,
    "isolated_array": isolated.array,
    "isolated_frame": isolated.frame,
    "pool": pools.echo,
    "same_host": same_host.calls,
    "remote_call": remote.remote_call,
    "remote_cast": remote.remote_cast,
    "remote_beside": remote.remote_beside,
    "remote_beside_rows": remote.remote_beside_rows,
    "remote_values": values.small,
    "remote_array": values.array,
    "codec": values.codec,
    "border_call": border.call,
    "border_callers": border.callers,
    "pg_join": groups.join,
    "pg_members": groups.members,
    "pg_many": groups.many,
    "registry_lookup": registry.lookup,
    "registry_register": registry.register,
    "registry_via": registry.via,
    "registry_dispatch": registry.dispatch,
    "registry_entries": registry.entries,
    "stages": stages.stages,
    "ets_lookup": tables.lookup,
    "ets_search": tables.search,
    "ets_write": tables.write,
    "idle": scale.idle,
    "hundred_k": scale.hundred_k,
    "dynamic": scale.dynamic,
    "start_stop_among": scale.start_stop_among,
    "growth": growth.growth,
    "gc_pause": growth.gc_pause,
    "scheduler_held": scale.scheduler_held,
    "look": looks.look,
    "ls": looks.ls,
    "global_register": names.register,
    "global_at_once": names.global_at_once,
    "mesh": names.mesh,
    "joining_start": joining.start,
    "joining_call": joining.call,
    "joining_idle": joining.idle,
    "mesh_death": names.mesh_death,
    "failover": cluster.failover,
    "heal": cluster.heal,
    "lease_valid": elections.valid,
    "hand_over": elections.hand_over,
    "silence": elections.silence,
    "fence": fence.fence,
    "election_connections": many_elections.connections,
    "election_kill": many_elections.kill,
    "election_idle": many_elections.idle,
    "election_hand_over": many_elections.hand_over,
    "spread_deploy": many_elections.deploy,
    "spread_sizes": many_elections.sizes,
    "cron": cron.cron,
    "cron_burst": cron_burst.lost,
    "cron_workers": cron_workers.idle,
    "ledgers": ledgers.ledgers,
    "redis_history": redis_history.redis_history,
    "horde_names": horde.names,
    "horde_join": horde.join,
    "horde_kill": horde.kill,
    "horde_call": keys.call,
    "horde_stop": horde.stop,
    "keys_new": key_costs.new,
    "keys_stop": key_costs.stop,
    "thread_keys_new": key_costs.new_threads,
    "thread_keys_stop": key_costs.stop_threads,
    "durable_web": durable_web.requests,
    "keys_web": web.request,
    "keys_web_saved_and_new": web.saved_and_new,
    "horde_slow_saves": saved_keys.slow_saves,
    "horde_store": saved_keys.store,
    "checked_requests": checked_requests.requests,
    "horde_durable": durable.requests,
    "large_state": sizes.large_state,
    "horde_user_rows": user_rows.saves,
    "horde_row_checks": saved_keys.row_checks,
    "horde_beside_dbos": saved_requests.beside_dbos,
    "horde_last_saves": last_saves.stop,
    "horde_many_ids": saved_requests.many_ids,
    "horde_payment": task_queues.payment,
    "horde_backlog": task_queues.backlog,
    "horde_waiting": task_queues.waiting,
    "horde_task_costs": task_queues.costs,
    "horde_watched_change": watchers.change,
    "horde_watched_idle": watchers.idle,
    "pubsub_broadcast": pubsub.broadcast,
    "pubsub_tasks": web.broadcast,
    "presence": pubsub.presence,
    "raft": raft.raft,
    "raft_write": raft_writes.write,
    "raft_idle": raft.idle,
    "import": startup.import_,
    "pytest_start": pytest_start.runs,
    "workers_replaced": workers.replaced,
}


def _measure(row: str, plan: Plan) -> list[Figure]:
    """Measure a row in a new interpreter, so that no row inherits another's heap or threads."""
    context, interval = multiprocessing.get_context("spawn"), sys.getswitchinterval()
    with ProcessPoolExecutor(1, context, sys.setswitchinterval, (interval,)) as executor:
        return executor.submit(ROWS[row], plan).result()


def run(rows: list[str], plan: Plan, file: Path | None = None, measure=_measure) -> list[str]:
    """Measure the rows, print and save each as it comes, and return those that failed."""
    made: list[Figure] = []
    failed: list[str] = []
    seconds: dict[str, float] = {}
    version = (beam.absent(plan) or beam.version()) if file else ""
    print(head(), flush=True)
    for row in rows:
        began, found = time.monotonic(), []
        try:
            found = measure(row, plan)
        except Exception:  # noqa: BLE001 - the other rows go on, and the exit code tells
            traceback.print_exc()
            failed.append(row)
        seconds[row] = time.monotonic() - began
        made += found
        for figure in found:
            print(line(figure, found))
        outcome = "FAILED after" if row in failed else "took"
        print(f"({row} {outcome} {seconds[row]:.0f} s)", flush=True)
        if file:
            saved = document(made, plan, version) | {"seconds": seconds, "failed": failed}
            file.write_text(json.dumps(saved, indent=2))
    return failed


def main() -> int:
    """Print the table; the exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.devtools.benchmarks", description=__doc__
    )
    size = parser.add_mutually_exclusive_group()
    size.add_argument("--quick", action="store_true", help="small counts, fewer rounds")
    size.add_argument("--page", action="store_true", help="only what docs/speed.md needs")
    parser.add_argument(
        "--only", nargs="+", choices=sorted(ROWS), metavar="ROW", help="some of: %(choices)s"
    )
    parser.add_argument("--json", type=Path, help="write the figures there")
    parser.add_argument(
        "--switch-interval", type=float, metavar="S", help="in place of Python's, as otpy run does"
    )
    options = parser.parse_args()
    if options.switch_interval:
        sys.setswitchinterval(options.switch_interval)
    plan = QUICK if options.quick else FULL
    rows = list(ROWS)
    if options.page:
        plan, rows = FOR_PAGE, options.only or page.ROWS
        packages = {name for part in page.parts_with(rows) for name in part.packages}
        if missing := [name for name in sorted(packages) if not find_spec(name)]:
            parser.error(f"--page needs more packages: pip install {' '.join(missing)}")
    failed = run(options.only or rows, plan, options.json)
    if failed:
        print(f"These rows failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
