"""Servers that call each other along a route, and so can form a cycle."""

from otpy import CallExit, GenServer, Ok, Reply, gen_server, gen_statem

DEADLOCK = "this is a deadlock, because "


def outcome(call, *args, **options):
    """Return the reply of a call, or the text of its error."""
    try:
        return call(*args, **options)
    except CallExit as error:
        return str(error)


class Relay(GenServer):
    """Passes a call on along a route of names and timeouts. ``errors`` gets what each has seen."""

    def init(self, errors):
        return Ok(errors)

    def handle_call(self, route, from_, errors):
        if route:
            (name, timeout), *rest = route
            if (text := outcome(self.ask, name, rest, timeout)) is not None:
                errors.append(text)
        return Reply(None)

    def ask(self, name, route, timeout):
        return gen_server.call(name, route, timeout)


def start_relays(cls, names):
    errors, module = [], gen_server if issubclass(cls, GenServer) else gen_statem
    for name in names:
        module.start_link(cls, errors, name=name)
    return errors


def chain_in(text):
    """Return the registered names in the description of a cycle."""
    assert "larger timeout" not in text
    chain = text.partition(DEADLOCK)[2].partition(". Make")[0]
    return "".join(chain.split("'")[1::2])
