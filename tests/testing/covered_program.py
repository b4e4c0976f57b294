"""An application for ``test_coverage.py``. Each line with a comment runs in only one place."""

from pathlib import Path

from otpy import GenServer, Ok, Reply, gen_server, process, supervisor


class Green(GenServer, green=True):
    def handle_call(self, request, from_, state):
        process.sleep(0.001)
        return Reply("green", state)  # green server


class Isolated(GenServer, isolated=True):
    def handle_call(self, request, from_, state):
        return Reply("isolated", state)  # isolated server


class Named(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, process.self_pid(), name=cls)

    def init(self, parent):
        return Ok(parent)

    def handle_call(self, request, from_, parent):
        return Reply(parent, parent)


class Tidy(GenServer):
    def init(self, file):
        process.flag(trap_exit=True)
        return Ok(file)

    def terminate(self, reason, file):
        Path(file).touch()  # node that stops


def in_cluster():
    return "cluster"  # node of a cluster


def in_drill():
    return "drill"  # node of a drill


def end_the_tree():
    supervisor.stop(gen_server.call(Named, "parent"))  # node whose tree ends


def children():
    return [(Named, None)]


def uncalled():
    return None  # nowhere
