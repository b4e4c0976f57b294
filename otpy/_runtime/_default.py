"""The default node: the one allowed global. Plain threads get an implicit process on it."""

import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from otpy._runtime._current import TASK_PROCESS, THREAD, current_or_none, running_task
from otpy._runtime.node import Node
from otpy._system.thread_locks import RLock
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.process_state import Process
    from otpy._runtime.threads import ThreadProcess

_lock = RLock()
_node: Node | None = None
_borrowed: Node | None = None  # the default node, as long as only ``borrowed_node`` has returned it
_provider: Callable[[], Node] = Node  # it makes the default node when there is none


class _Guard:
    """Ends a thread's implicit process when the thread ends and drops its thread-locals."""

    def __init__(self, proc: "ThreadProcess") -> None:
        self.proc = proc

    def __del__(self) -> None:
        # At interpreter exit, daemon threads were stopped anywhere: one may hold the record's lock.
        if not self.proc.node.is_forked_child and not sys.is_finalizing():
            self.proc.end("normal")


class _ThreadGuard(threading.local):
    guard: _Guard | None = None


_kept = _ThreadGuard()


def keep(guard: _Guard | None) -> _Guard | None:
    """Replace this thread's implicit process, or remove it; return the previous one."""
    before, _kept.guard = _kept.guard, guard
    THREAD.implicit = None if guard is None else guard.proc
    return before


def leave_node(node: Node | None) -> None:
    if _kept.guard is not None and _kept.guard.proc.node is node:
        keep(None)


def default_node() -> Node:
    """Return the default node; start it on first use."""
    node = _started_default()
    if node.owner is not None:
        node.owner.wait_for_tree()
    return node


def _started_default() -> Node:
    global _node, _borrowed
    with _lock:
        if (
            _node is None
            or _node.state == "stopped"
            or (_node is _borrowed and _node.is_forked_child)
        ):
            _node = _provider().start()
        _borrowed = None
        return _node


def borrowed_node() -> Node:
    """Return ``surrounding_node()``, for processes of otpy that hold nothing of the user's.

    If the default node is used for nothing else, a forked child starts a new one.
    """
    global _borrowed
    with _lock:
        before, was_borrowed = _node, _node is _borrowed
        node = surrounding_node(_started_default)
        if node is _node and (was_borrowed or node is not before):
            _borrowed = node
        return node


def surrounding_node(default: Callable[[], Node] = default_node) -> Node:
    """Return the node of the current process or event loop, or else the default node.

    A plain task is on the node of the task that started it, and a task that has outlived its
    ``aio.attached(node)`` block stays on that node. Creates no process.
    """
    proc, starter = current_or_none(), TASK_PROCESS.get()
    around = THREAD.node if proc is None else proc.node
    if around is not None and not (starter is not None and starter.has_left_block):
        return around
    if starter is not None and running_task() is not None and starter.node.state == "running":
        return starter.node
    return around or default()


def check_node(what: str, node: object) -> None:
    if not isinstance(node, Node):
        raise BadArgument(f"{what}: node={shown(node)}; expected a Node")


def default_or_none() -> Node | None:
    return _node


def set_default_node(node: Node | None) -> None:
    global _node
    with _lock:
        _node = node


def offer_default_node(node: Node) -> None:
    """Let plain threads use ``node``, unless the program already uses another default node."""
    with _lock:
        if _node is None or _node is _borrowed or _node.state == "stopped":
            set_default_node(node)


def provide_default_node(provider: Callable[[], Node]) -> None:
    global _node, _provider
    with _lock:
        _node, _provider = None, provider


def implicit_process() -> "Process":
    """Return the implicit process of the running task, or else of this thread.

    After a thread's implicit process was killed, the next call raises ``ProcessExit``. The call
    after that creates a new process.
    """
    if running_task() is not None:
        from otpy._runtime.tasks import become_process

        return become_process(surrounding_node())
    guard = _kept.guard
    if guard is not None:
        proc = guard.proc
        if proc.alive:
            proc.node.check()
            return proc
        keep(None)
        if proc.node.state == "running":
            proc.raise_dead()
    node = THREAD.node or default_node()
    node.check()
    proc = node.implicit()
    keep(_Guard(proc))
    return proc
