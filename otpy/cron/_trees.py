"""The ``Cron`` processes, and the other classes, that a supervision tree would start."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from otpy import supervisor
from otpy._behaviours.child_spec import ChildSpec, child_spec
from otpy.cron._options import CronOptions
from otpy.cron._scheduler import Cron
from otpy.supervisor import Flags, Supervisor
from otpy.terms.values import is_list, is_tuple


def crons_in(tree: Any, arg: Any = None) -> Iterator[CronOptions]:
    for cls, args in classes_in(tree, arg):
        if issubclass(cls, Cron):
            yield args[0]


def classes_in(tree: Any, arg: Any = None) -> Iterator[tuple[type, Sequence[Any]]]:
    """Yield each class that a tree would start, with the arguments of its start function."""
    children: Iterable[Any] = ()
    if is_list(tree) or is_tuple(tree):
        children = tree
    elif isinstance(tree, type) and issubclass(tree, Supervisor):
        flags = tree().init(arg)
        children = flags.children if isinstance(flags, Flags) else ()
    for child in children:
        yield from _in_child(child_spec(child))


def _in_child(spec: ChildSpec) -> Iterator[tuple[type, Sequence[Any]]]:
    function, args = spec.start
    owner = getattr(function, "__self__", None)
    if function is supervisor.start_link:
        yield from classes_in(args[0])
    elif isinstance(owner, type):
        yield owner, args
        if issubclass(owner, Supervisor):
            yield from classes_in(owner, *args[:1])
