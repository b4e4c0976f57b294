"""Keeps pytest from compiling otpy again.

pytest rewrites the assertions of every installed package that has a plugin. It ignores the
package's bytecode, so without its own cache, as in CI, it would parse and compile every module of
otpy that a test uses. That takes longer than many a test suite.
"""

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType

# Relies on internals of pytest: the finder that rewrites assertions is defined in the package of
# ``register_assert_rewrite``. If that changes, pytest silently compiles otpy again. Check with
# tests/testing/test_plugin_imports.py.

# The suites need rewritten assertions for their messages.
SUITES = "otpy.testing.suites"
# A user may name these to pytest, which warns if it finds that another loader has imported them.
PLUGIN = ("otpy.testing", "otpy.testing.plugin")


def _belongs_to_pytest(finder: object) -> bool:
    """Return whether a finder is the one that rewrites assertions.

    Its class has no public name, so we look for it in the package of a function that has one.
    """
    register = getattr(sys.modules.get("pytest"), "register_assert_rewrite", None)
    return register is not None and type(finder).__module__.startswith(register.__module__)


class Bypass:
    """A finder that stands before pytest's, and asks all later finders except for that one."""

    def __init__(self) -> None:
        self._searching: set[str] = set()

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec that a module of otpy would have without pytest."""
        if not name.startswith("otpy.") or name.startswith(SUITES) or name in PLUGIN:
            return None
        finders = list(sys.meta_path)
        if name in self._searching or self not in finders:  # a later finder may ask all others
            return None
        self._searching.add(name)
        try:
            for finder in finders[finders.index(self) + 1 :]:
                if _belongs_to_pytest(finder) or not hasattr(finder, "find_spec"):
                    continue
                if (spec := finder.find_spec(name, path, target)) is not None:
                    return spec
            return None
        finally:
            self._searching.discard(name)


def bypass_rewriting() -> None:
    """Put a ``Bypass`` before the finder of the current run of pytest, if there is one."""
    finders = [finder for finder in sys.meta_path if not isinstance(finder, Bypass)]
    for index, finder in enumerate(finders):
        if _belongs_to_pytest(finder):
            sys.meta_path[:] = [*finders[:index], Bypass(), *finders[index:]]
            return


bypass_rewriting()
