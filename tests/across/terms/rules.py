"""Judges whether two terms of a cell have worked at once. ``test_terms.py`` states the rules."""

from collections import Counter

from tests.across.terms.cells import LOSSES

WORK = ("begin", "callback", "step")
OWN_ROLES = ("init", "beat", "cast")  # in these, the process with the mailbox is held
# Seconds after which otpy may stop waiting for old code: ``orphan_grace``, and for a resignation
# the rest of the lease. Each is a little less, because the test notes the time before it acts.
GRACE = 4.5
RESIGNED_GRACE = 3.0
LAST_STEPS = 6  # that a loop may take after the end of its lease, one in each ``PERIOD``
GRACE_STEPS = 12  # further steps for each limit of five seconds that a task may use up


def with_successors(cell, records, since, is_lost):
    """Yield each piece of work, and the first work of the latest term if that is another one."""
    firsts = {}
    for one in records:
        # Of a ``Global`` server, only the ticks need the lease.
        needs_no_lease = (
            cell.family == "global" and one.role != "beat" and (is_lost or one.at < since)
        )
        if one.kind in WORK and one.role != "thread" and not needs_no_lease:
            firsts.setdefault(one.term, one)
            latest = next(reversed(firsts.values()))
            yield one, None if latest.term == one.term else latest


def overlap(cell, records, since, endings):
    """Return how a term has worked beside its successor, from the time ``since`` on; or None."""
    is_lost = any(ending in LOSSES for ending in endings)
    patient_until = since + (RESIGNED_GRACE if "resignation" in endings else GRACE)
    # A deleted key or an unregistered name ends a lease before its holder can know.
    may_not_know = cell.family != "global" and {"lost_key", "lost_name"} & {*endings}
    held = {one.worker for one in records if one.kind == "held" and one.role in OWN_ROLES}
    late = Counter()
    for one, successor in with_successors(cell, records, since, is_lost):
        if one.at < since:
            continue
        if one.kind == "callback" and not (is_lost and cell.child == "stage"):
            is_late = (is_lost and not one.is_valid) or (successor and not may_not_know)
            late[one.worker] += bool(is_late)
            # Unless the process was held, its lease may end between otpy's check and the callback.
            if late[one.worker] > (is_lost and one.worker not in held):
                return f"{described(one)} begins after the end of its term"
        elif successor and must_wait(cell, one, successor, is_lost, patient_until):
            return f"{described(one)} follows the beginning of {successor.worker}"
        # The mailbox of a stage has all the messages of an interval that a freeze has held up.
        elif is_lost and not one.is_valid and one.role != "interval":
            late[one.worker, one.role] += 1
            if late[one.worker, one.role] > last_steps(cell, one, endings):
                return f"{described(one)} goes on long after the end of its term"
    return None


def must_wait(cell, step, successor, is_lost, patient_until):
    """Return whether a successor has to wait for the code that takes this step."""
    if step.role == "job" or (step.role, cell.executor) == (
        "offloaded",
        "async",
    ):  # only the hooks of the fence can see a job
        can_see = cell.family != "quorum" and cell.executor != "isolated"
        return can_see and not is_lost and successor.at < patient_until
    is_same_node = successor.os_pid == step.os_pid
    if is_same_node and cell.family == "elected":
        return True
    return (is_same_node or not is_lost) and successor.at < patient_until


def last_steps(cell, step, endings):
    """Return how many steps a loop may take after the end of its lease."""
    lives_on = cell.family != "elected" and (cell.traps or "lost_name" in endings)
    limits = lives_on + (cell.doing == "trapping_task") if step.role == "task" else 0
    limits += endings[0] in ("resignation", "crash")  # it had begun to end in order
    return LAST_STEPS + limits * GRACE_STEPS


def described(record):
    return f"a {record.kind} ({record.role}) of {record.worker} at {record.at:.2f}"


def late_commit(cell, rows):
    """Return which row should not have been committed, or None. The rows are in commit order."""
    if cell.family == "global":
        numbers = [row.number for row in rows if row.number is not None]
        if numbers != list(range(1, len(numbers) + 1)):
            return f"the ticks have written the numbers {numbers}"
        ticks = [row for row in rows if row.role == "beat"]
        latest = {row.worker: row.at for row in ticks}
        for job in (row for row in rows if row.role != "beat"):
            if any(latest[job.worker] < row.at < job.at for row in ticks):
                return f"a job of {job.worker} has committed after a tick of its successor"
        return None
    latest = None
    for row in rows:
        if (cell.child, row.role) == ("task", "thread") and "crash" in cell.endings:
            continue  # a task has no ``init``, and has left the term by itself
        if latest is None or int(row.term) >= int(latest.term):
            latest = row
        elif (cell.child, row.role, row.pid) != ("leader", "thread", latest.pid):
            return f"{row.worker} ({row.role}) has committed after {latest.worker}"
    return None


def needless_loss(cell, records, since, endings):
    """Return what otpy has ended or refused although it should have gone on, or None."""
    records = [one for one in records if one.at >= since]
    kinds = {one.kind for one in records}
    for one in records:
        if one.kind == "tree_failed":
            return f"its tree has failed with {one.role}"
        if one.kind == "answered" and one.role and "deploy" not in endings:
            return f"a call that waits for the successor has failed with {one.role}"
    if cell.doing == "query" and not any(ending in LOSSES for ending in endings):
        first = next((one for one in records if one.kind in ("step", "refused")), None)
        if first and first.kind == "refused" and first.at < since + RESIGNED_GRACE:
            return "a successor has ended the query instead of waiting for it"
    is_alone = cell.family == "global" and cell.follower == "same" and {*endings} == {"outage"}
    if is_alone and cell.doing != "terminate" and "begin" in kinds and "refused" not in kinds:
        return "an outage alone has restarted the server"
    if (cell.child, cell.doing) == ("leader", "thread"):
        leading = went_on = None
        for one in records:
            if one.kind == "begin" or one.role == "cleanup":
                leading = one if one.kind == "begin" else None
            elif (one.kind, one.role) == ("step", "thread"):
                went_on = leading if leading and leading.pid == one.pid else None
            elif (one.kind, one.role) == ("refused", "thread") and leading and leading is went_on:
                return "the thread of a leader that was elected again cannot commit"
    return None
