"""The isolated server of the benchmarks. The executor's children do not import this, or otpy."""

from otpy import GenServer, Reply
from tests.devtools.benchmarks import isolated_ends


class Worker(GenServer, isolated=True, name=lambda name: name):
    def handle_call(self, request, from_, state):
        name, value = request
        return Reply(getattr(isolated_ends, name)(value))
