"""A search through every order of events, for models that drive otpy's pure machines.

A model's states are hashable values, of which there must be finitely many. The search is breadth
first, so the first history in which it sees a rule broken is also the shortest.
"""

import inspect
from types import ModuleType


class Violation(AssertionError):
    """A promise does not hold. The first line of the text says which."""


def explore(model):
    """Visit every state of a model, and return them as a ``Visited``. Raises ``Violation``.

    The model has these attributes:

    - ``start`` is the first state.
    - ``events(state)`` returns what can happen next.
    - ``play(state, event)`` returns the next state, or raises ``Violation``.
    - ``describe(state, event)`` returns a sentence about that step.
    """
    visited = Visited(model)
    origins = visited.origins
    queue = [model.start]
    for state in queue:
        for event in model.events(state):
            try:
                after = model.play(state, event)
            except Violation as violation:
                raise visited.failure(violation, state, [(state, event)]) from None
            if after not in origins:
                origins[after] = (state, event)
                queue.append(after)
    return visited


class Visited:
    """The states that a search has reached, beginning with those closest to the start."""

    def __init__(self, model):
        self.model = model
        self.origins = {model.start: None}  # for each state, the step that first led to it

    def __iter__(self):
        return iter(self.origins)

    def __len__(self):
        return len(self.origins)

    def failure(self, what, state, last_steps=()):
        """Return a ``Violation`` with the shortest history of a state, and some steps after it."""
        steps = list(last_steps)
        while (step := self.origins[state]) is not None:
            steps.insert(0, step)
            state = step[0]
        lines = [f"{n:3}. {self.model.describe(*step)}" for n, step in enumerate(steps, 1)]
        return Violation("\n".join([f"{what}, after these events:", *lines]))


def with_mistake(module, correct, mistaken):
    """Return a private copy of a module, in whose source one piece of text has been replaced."""
    source = inspect.getsource(module)
    assert source.count(correct) == 1, f"expected {correct!r} once in {module.__name__}"
    copy = ModuleType(module.__name__)
    exec(compile(source.replace(correct, mistaken), "<with a mistake>", "exec"), vars(copy))
    return copy
