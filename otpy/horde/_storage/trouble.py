"""The messages about saved tasks that have failed, make no progress, or were dropped."""

from collections.abc import Iterable

from otpy.horde._children.reports import LOG
from otpy.horde._storage._machines.books import Task


def trouble_text(key: str | None, task: Task | None, total: int, is_exact: bool) -> str:
    """Describe the troubled tasks with an example, in a sentence that the horde begins."""
    amount = f"{total:,}" if is_exact else f"at least {total:,}"
    kept = f"keeps {amount} failed or stuck {'task' if total == 1 else 'tasks'}"
    if key is None:
        return kept
    if task is None:
        return f"cannot read the saved tasks of {key}, and {kept}"
    what = "has failed" if task.at is None else "makes no progress"
    return (
        f"keeps a task that {what} ({amount} failed or stuck in all): {task.name} of {key}: "
        f"{last_error(task)}. 'otpy tasks' lists such tasks, and retries them, which may repeat an "
        "effect, or discards them, which loses their work"
    )


def last_error(task: Task) -> str | None:
    """Return the latest error of a task, or why its attempts end without one."""
    if task.is_troubled and task.at is not None and not task.blocks:
        return "its method crashes" if task.deliveries else "its attempts end with their node"
    return task.error


def log_dropped(key: str, tasks: Iterable[Task]) -> None:
    """Log the tasks that the deletion of a key drops."""
    if names := [f"{task.name} ({task.id})" for task in tasks]:
        LOG.warning("the deletion of %s drops its tasks: %s", key, ", ".join(names))
