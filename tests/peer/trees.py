"""The supervisor with which tests stop an isolated task."""

from otpy import Down, process, supervisor, task

WAIT = 30  # seconds, which is less than the ``shutdown`` of the tasks


class Tree:
    """A supervisor with one child, which the test stops in the background."""

    def __init__(self, kind, *call, **fields):
        self.pid = supervisor.start_link([supervisor.child_spec((kind, call), **fields)])
        (child,) = supervisor.which_children(self.pid)
        self._ended = process.monitor(child.pid)

    def stop(self):
        self._stopping = task.async_(supervisor.stop, self.pid)
        return self

    def exit_reason(self):
        task.await_(self._stopping, WAIT)
        return process.receive(Down, where=lambda one: one.ref == self._ended).reason
