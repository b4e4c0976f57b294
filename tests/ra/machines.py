"""Machines for tests, and functions for queries on other nodes."""

import asyncio
import sys
import time

from otpy import NodeDown, NodeUp, node, process, ra


class Counter(ra.Machine):
    """Adds numbers. Other commands are ways to fail, to wait and to want something."""

    def init(self, config):
        return config or 0

    def apply(self, meta, command, state):
        match command:
            case "raise":
                raise ValueError("as told")
            case "raise oddly":
                raise OSError("caf\udce9")  # as in the name of a file
            case "append oddly":
                return state, None, [ra.AppendCommand("caf\udce9")]
            case "wrong":
                return state
            case ("raise on", name) if node.self_() == name:
                raise OSError("no such file on this node")
            case ("raise on", _):
                return state + 1, None
            case "exit":
                process.exit("as told")
            case "cancel":
                raise asyncio.CancelledError
            case "meta":
                return state, (meta.index, meta.term, meta.time, meta.source)
            case "version":
                return state, meta.version
            case ra.NewVersion():
                return state, None
            case "error":
                return state, ("error", "not_an_error")
            case ("sleep", seconds):
                time.sleep(seconds)
                return state, seconds
            case ("effects", effects):
                return state, "ok", effects
            case ra.ProcessDown(_, reason):
                return state + 1000, reason
            case ra.TimedOut(name):
                return state + name, None
        return state + command, state + command


def value(state):
    return state


def wrong(state):
    raise LookupError("oops")


def wrong_oddly(state):
    raise OSError("caf\udce9")


def leave(state):
    sys.exit("a query that wants to end the program")


def fail():
    raise RuntimeError("an effect that fails")


class Counted(Counter):
    """A counter that also counts, on this computer, how often it had to apply a command."""

    applied = 0

    def apply(self, meta, command, state):
        type(self).applied += 1
        return super().apply(meta, command, state)


class Wanting(ra.Machine):
    """Sends a process what happens to the machine; not deterministic if told so."""

    def init(self, config):
        return [config]

    def apply(self, meta, command, state):
        if command == "watch":
            return state, None, [ra.Monitor("c@127.0.0.1")]
        if command == "ignore":
            return state, None, [ra.Demonitor("c@127.0.0.1")]
        if command == "watch again":
            return state, None, [ra.Demonitor("c@127.0.0.1"), ra.Monitor("c@127.0.0.1")]
        if command == "random":
            state.append(id(state))
            return state, None
        if isinstance(command, (NodeUp, NodeDown)):
            return state, None, [ra.SendMessage(state[0], command)]
        return state, None, [ra.ReleaseCursor()]

    def state_enter(self, role, state):
        return [ra.SendMessage(state[0], role)]

    def tick(self, time, state):
        return [ra.SendMessage(state[0], time)]


class Register(ra.Machine):
    """Keeps the last value."""

    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return command, None


class Reasons(ra.Machine):
    """Monitors the processes that it is given, and keeps the reasons of their ends."""

    def init(self, config):
        return []

    def apply(self, meta, command, state):
        if isinstance(command, ra.ProcessDown):
            return [*state, command.reason], None
        return state, None, [ra.Monitor(command)]


class Persistent(ra.Machine):
    """Asks for each monitor and timer again, three times in all, and keeps what it got."""

    def init(self, config):
        return []

    def apply(self, meta, command, state):
        match command:
            case ra.ProcessDown(pid, _):
                again = ra.Monitor(pid)
            case ra.TimedOut(name):
                again = ra.Timer(name, at=1.0)
            case effect:
                return state, None, [effect]
        return [*state, command], None, [again] if len(state) < 2 else []


class Mailbag(ra.Machine):
    """Keeps its letters in the log, and only their indexes in the state."""

    keeps_log = True

    def init(self, config):
        return []

    def apply(self, meta, command, state):
        match command:
            case ("read", to, *node):

                def deliver(letters):
                    return [ra.SendMessage(to, letters)]

                return state, None, [ra.ReadLog(state, deliver, *node)]
            case ("burn", count):
                del state[:count]
                return state, None, [ra.ReleaseCursor(state[0] - 1 if state else meta.index)]
            case "checkpoint":
                return state, None, [ra.Checkpoint()]
        return [*state, meta.index], meta.index


class Caching(ra.Machine):
    """Counts on each member, beside the log, how often that member was asked."""

    def init(self, config):
        return config

    def init_aux(self, cluster):
        return {"cluster": cluster, "ticks": 0}

    def apply(self, meta, command, state):
        return state, None, [ra.Aux(command)]

    def handle_aux(self, meta, command, aux, state):
        match command:
            case "tick":
                aux["ticks"] += 1
                return aux, None
            case "raise":
                raise ValueError("as told")
            case "wrong":
                return aux
            case "facts":
                return aux, (meta.cluster, meta.role, meta.leader, meta.members, meta.index)
            case ("sleep", seconds):
                time.sleep(seconds)
                return {**aux, "slept": aux.get("slept", 0) + 1}, None
            case ("tell", text):
                return aux, None, [ra.SendMessage(state, text)]
        aux[command] = aux.get(command, 0) + 1
        return aux, aux


class Large(ra.Machine):
    """Has a state of as many bytes as it is told."""

    def init(self, config):
        return b""

    def apply(self, meta, command, state):
        return bytes(command), None, [ra.ReleaseCursor()]


class Times(ra.Machine):
    """Keeps the time of each command."""

    def init(self, config):
        return []

    def apply(self, meta, command, state):
        return [*state, meta.time], None


def add_soon(members):
    """Add one, in less time than a failed connection takes."""
    return ra.process_command(members, 1, timeout=2.5)


def note_node(to):
    """Tell a process on which node this runs."""
    process.send(to, node.self_())


class Echo(ra.Machine):
    """Counts commands, and replies with so many bytes, or sends them to a process."""

    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        match command:
            case "unsendable":
                return state, {"lock": object()}
            case (to, size):
                return state + 1, None, [ra.SendMessage(to, bytes(size))]
        return state + 1, bytes(command)


class Diary(ra.Machine):
    """Changes its state in place, and replies with it."""

    def init(self, config):
        return []

    def apply(self, meta, command, state):
        state.append(command)
        return state, state
