"""Explains a mistake of ports from Erlang. Nothing here changes what a state machine does."""

from types import FunctionType

from otpy.runtime._mistakes import AT_IMPORT, LOG, warning_named


def warn_of_mode_method(cls: type, behaviour: type) -> None:
    """Warn if a class's ``callback_mode`` is a method, because otpy never calls that.

    A property works, and so gets no warning. A method that ``cls`` inherits from another subclass
    of ``behaviour`` is skipped, because it was checked with that class.
    """
    mode = _mode_of(cls)
    function: object = getattr(mode, "__func__", mode)  # of a class method or a static method
    if not isinstance(function, FunctionType):
        return
    if any(issubclass(base, behaviour) and _mode_of(base) is mode for base in cls.__bases__):
        return
    LOG.warning(
        "class %s defines callback_mode as a method, which otpy never calls, so each event goes to "
        "the method that is named after the state. Declare the mode as a class option instead: "
        "class %s(GenStatem, callback_mode='handle_event_function'), or 'state_functions'",
        cls.__qualname__,
        cls.__name__,
        extra=warning_named("callback_mode_as_method") | {AT_IMPORT: True},
    )


def _mode_of(cls: type) -> object:
    """Return the definition of ``callback_mode``, without running a descriptor."""
    return next(vars(one)["callback_mode"] for one in cls.__mro__ if "callback_mode" in vars(one))
