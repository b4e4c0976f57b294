"""The messages about saved tasks that have failed, make no progress, or were dropped."""

from collections.abc import Iterable

from otpy.horde._children.reports import LOG
from otpy.horde._storage._machines.books import Task


def trouble_text(key: str | None, task: Task | None, total: int, is_exact: bool) -> str:
    """Describe the failed or stuck tasks. The caller puts "the horde NAME" before the text."""
    amount = f"{total:,}" if is_exact else f"at least {total:,}"
    kept = f"keeps {amount} failed or stuck {'task' if total == 1 else 'tasks'}"
    if key is None:
        return kept
    if task is None:
        return f"cannot read the saved tasks of {key}, and {kept}"
    what = "has failed" if task.at is None else "makes no progress"
    return (
        f"keeps a task that {what} ({amount} failed or stuck in all): {task.name} of {key}: "
        f"{last_error(task)}. Use 'otpy tasks' to list, retry or discard such tasks. Retrying a "
        "task may repeat an effect, and discarding it loses its work"
    )


def last_error(task: Task) -> str | None:
    """Return a task's latest error, or an explanation if the task is stuck without an error."""
    if task.is_troubled and task.at is not None and not task.blocks:
        return "its method crashes" if task.deliveries else "its attempts end with their node"
    return task.error


def log_dropped(key: str, tasks: Iterable[Task]) -> None:
    """Log the unfinished tasks that are dropped because their server is deleted."""
    if names := [f"{task.name} ({task.id})" for task in tasks]:
        LOG.warning("the deletion of %s drops its tasks: %s", key, ", ".join(names))
