"""A ``callback_mode`` that is written as a method, as Erlang's is, fails the start."""

from functools import cached_property

import pytest

from otpy import BadArgument, GenStatem, gen_statem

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


def test_a_mode_that_takes_effect_is_accepted(node):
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


@pytest.mark.parametrize("method", [mode, classmethod(mode), staticmethod(mode)])
def test_a_method_fails_the_start_unless_a_subclass_has_the_option(node, method):
    class Ported(Door):
        callback_mode = method

    class Inherited(Ported):
        pass

    class Mixed(Mixin, Door):
        pass

    class Mended(Ported, callback_mode=ONE_FUNCTION):
        pass

    for cls in (Ported, Inherited, Mixed):
        with pytest.raises(BadArgument, match=rf"class {cls.__name__}\(GenStatem, callback_mode="):
            handler_of(cls)
    assert handler_of(Mended) == "handle_event"
