"""The log explains a ``callback_mode`` that is written as a method, as Erlang's is."""

from functools import cached_property

import pytest

from otpy import GenStatem, gen_statem
from otpy.runtime._mistakes import AT_IMPORT

ONE_FUNCTION = "handle_event_function"


def mode(*_):
    return ONE_FUNCTION


class Door(GenStatem):
    """Replies with the name of the method that gets the event."""

    def init(self, arg):
        return gen_statem.Ok("closed", None)

    def handle_event(self, event_type, content, state, data):
        return gen_statem.KeepStateAndData([gen_statem.Reply(event_type.from_, "handle_event")])

    def closed(self, event_type, content, data):
        return gen_statem.KeepStateAndData([gen_statem.Reply(event_type.from_, "closed")])


class Mixin:
    callback_mode = mode


def handler_of(cls):
    pid = gen_statem.start(cls, None)
    handler = gen_statem.call(pid, "knock")
    gen_statem.stop(pid)
    return handler


def test_a_mode_that_takes_effect_gets_no_warning(node, caplog):
    class Undecided(Door):
        pass

    class Option(Door, callback_mode=ONE_FUNCTION):
        pass

    class Inherited(Option):
        pass

    class Attribute(Door):
        callback_mode = ONE_FUNCTION

    class Property(Door):
        callback_mode = property(mode)

    class Cached(Door):
        callback_mode = cached_property(mode)

    class MethodAndOption(Door, callback_mode=ONE_FUNCTION):
        callback_mode = mode

    class MixinAndOption(Mixin, Door, callback_mode=ONE_FUNCTION):
        pass

    class HiddenMixin(Option, Mixin):
        pass

    class SetLater(Undecided):
        pass

    SetLater.callback_mode = ONE_FUNCTION
    classes = [Option, Inherited, Attribute, Property, Cached, MethodAndOption]
    classes += [MixinAndOption, HiddenMixin, SetLater]
    assert {handler_of(cls) for cls in classes} == {"handle_event"}
    assert caplog.records == []


@pytest.mark.parametrize("method", [mode, classmethod(mode), staticmethod(mode)])
def test_a_method_gets_one_warning_and_means_state_functions(node, caplog, method):
    class Ported(Door):
        callback_mode = method

    class Inherited(Ported):
        pass

    assert handler_of(Ported) == handler_of(Inherited) == "closed"
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert "class Ported(GenStatem, callback_mode='handle_event_function')" in record.getMessage()
    assert hasattr(record, AT_IMPORT)


def test_the_method_of_a_mixin_gets_a_warning(caplog):
    class Ported(Mixin, Door):
        pass

    assert "Ported defines callback_mode as a method" in caplog.text
