"""The setting ``OTPY``."""

import os
from dataclasses import dataclass
from difflib import get_close_matches
from importlib import import_module
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string
from msgspec.structs import replace

from otpy._cluster.options import NodeOptions
from otpy._distribution.directory import directory_of
from otpy._runtime._django_tests import has_test_environment
from otpy._runtime.node import Node
from otpy.asgi import worker_node
from otpy.asgi._worker_node import joined_options, start_joined
from otpy.supervisor import Supervisor
from otpy.terms.texts import shown
from otpy.terms.values import in_seconds, is_list, is_mapping, is_seconds, is_tuple
from otpy.wsgi._tree import SHUTDOWN, START_WAIT

TIMES = {"START_WAIT": START_WAIT, "SHUTDOWN": SHUTDOWN}
DEFAULTS = {"CHILDREN": None, "IN_WORKERS": True, "NODE": "web", **TIMES}
EXAMPLE = 'OTPY = {"CHILDREN": "shop.jobs.children"}'
# This value of ``OTPY_CLUSTER`` means "read ``cluster`` from Django's settings". It is needed
# because that setting may be a function or another object, which the environment cannot hold.
IN_SETTINGS = "settings.OTPY"
# The names of the test databases, for isolated servers and jobs, which read the settings anew.
TEST_DATABASES = "DJANGO_OTPY_TEST_DATABASES"
TREES = "a list of children, a Supervisor class, or a function that returns one of these"


@dataclass(frozen=True, slots=True)
class Settings:
    """The checked setting. ``node`` has the arguments of ``worker_node``, or is empty."""

    children: Any
    in_workers: bool
    node: dict[str, Any]
    start_wait: float
    shutdown: float

    def start_node(self) -> Node:
        return worker_node(**self.node)()

    def start_script(self) -> Node:
        """Start the node of a command or a shell, in the cluster of the workers."""
        if (options := self.joined()) is not None:
            return start_joined(self.node["name"], replace(options, is_service=False))
        # Take any free port, because the configured port is reserved for a web worker.
        given: dict[str, Any] = {**self.node, "port": 0, "is_service": False}
        return worker_node(**given)()

    def joined(self) -> NodeOptions | None:
        given = {option: value for option, value in self.node.items() if option != "name"}
        return joined_options(given) if self.node else None

    def imported(self) -> Any:
        """Return what ``CHILDREN`` names. Raises ``ImproperlyConfigured``."""
        given = self.children
        if given is None:
            raise ImproperlyConfigured(f"the settings name no children; add {EXAMPLE}")
        if isinstance(given, str):
            try:
                return import_string(given.replace(":", "."))
            except ImportError as error:
                raise ImproperlyConfigured(
                    f'OTPY["CHILDREN"] = {given!r} cannot be imported ({error}); expected the '
                    f"dotted path of {TREES}"
                ) from error
        return given

    def tree(self) -> Any:
        found = self.imported()
        if callable(found) and not isinstance(found, type):
            found = found()
        is_supervisor = isinstance(found, type) and issubclass(found, Supervisor)
        tree: Any = found  # pyright: ignore[reportUnknownVariableType]
        if not (is_supervisor or is_list(tree) or is_tuple(tree)):
            raise ImproperlyConfigured(f'OTPY["CHILDREN"] is {shown(tree, 60)}; expected {TREES}')
        return tree


def read_settings() -> Settings:
    """Return the setting ``OTPY``. Raises ``ImproperlyConfigured``."""
    given: object = getattr(settings, "OTPY", {})
    if not is_mapping(given):
        raise ImproperlyConfigured(f"OTPY is a {type(given).__name__}; expected {EXAMPLE}")
    for key in given:
        if key not in DEFAULTS:
            near = get_close_matches(str(key).upper(), DEFAULTS, 1) or DEFAULTS
            raise ImproperlyConfigured(f"OTPY has the key {key!r}; expected {', '.join(near)}")
    children, in_workers, node, *times = (given.get(*pair) for pair in DEFAULTS.items())
    seconds: list[Any] = [in_seconds(one) for one in times]
    for key, value in zip(TIMES, seconds, strict=True):
        if not is_seconds(value):
            raise ImproperlyConfigured(f'OTPY["{key}"] is {shown(value)}; expected seconds')
    if not isinstance(in_workers, bool):
        raise ImproperlyConfigured(f'OTPY["IN_WORKERS"] is {shown(in_workers)}; expected a bool')
    if node is None:
        return Settings(children, in_workers, {}, *seconds)
    if isinstance(node, str):
        node = {"name": node}
    if not is_mapping(node):
        raise ImproperlyConfigured(
            f'OTPY["NODE"] is {shown(node)}; expected a name such as "web@10.0.0.5", or a dict of '
            "the arguments of asgi.worker_node"
        )
    defaults = {"name": DEFAULTS["NODE"], "directory": directory_of(os.environ)}
    return Settings(children, in_workers, {**defaults, **node}, *seconds)


def is_testing() -> bool:
    """Return whether Django's test runner or pytest-django has set up its environment."""
    return has_test_environment(import_module("django.test.utils"))
