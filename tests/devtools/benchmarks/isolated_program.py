"""Measures isolated servers beside ``ProcessPoolExecutor``, and prints the rounds as JSON.

It is a program of its own, with light imports, because each child of the executor imports the main
module again. ``python -m tests.devtools.benchmarks.isolated_program MEASURE ROUNDS COUNT``
"""

import sys
import time

from tests.devtools.benchmarks import isolated_ends as ends


class Executor:
    """One ``ProcessPoolExecutor``, which is replaced by hand when it breaks."""

    start_method = "spawn"

    def __init__(self, size=1):
        import multiprocessing
        from concurrent.futures import ProcessPoolExecutor

        self.pool = ProcessPoolExecutor(size, multiprocessing.get_context(self.start_method))

    def ask(self, name, value):
        return self.pool.submit(getattr(ends, name), value).result()

    def ask_all(self, name, values):
        return list(self.pool.map(getattr(ends, name), values))

    def crash(self):
        from concurrent.futures.process import BrokenProcessPool

        try:
            self.ask("segfault", None)
        except BrokenProcessPool:
            self.pool.shutdown(wait=False)
            self.__init__()

    def close(self):
        self.pool.shutdown()


class ForkServerExecutor(Executor):
    start_method = "forkserver"


class Isolated:
    """A supervised isolated server, or a pool of several."""

    def __init__(self, size=1):
        from otpy import gen_server, pool, supervisor
        from tests.devtools.benchmarks.isolated_server import Worker

        self.call = gen_server.call
        child = (Worker, "worker") if size == 1 else pool.child_spec(Worker, "worker", size=size)
        self.supervisor = supervisor.start_link([child], max_restarts=1000)
        self.wait = False

    def ask(self, name, value):
        wait, self.wait = self.wait, False
        return self.call("worker", (name, value), 600, wait)

    def ask_all(self, name, values):
        from otpy import gen_server

        asked = [gen_server.send_request("worker", (name, value)) for value in values]
        return [gen_server.receive_response(one)[1] for one in asked]

    def crash(self):
        from otpy import CallExit

        try:
            self.ask("segfault", None)
        except CallExit:
            self.wait = True  # for the successor

    def close(self):
        from otpy import supervisor

        supervisor.stop(self.supervisor)


def start(kind, _count):
    began = time.perf_counter()
    made = kind()
    made.ask("same", 1)
    return made, time.perf_counter() - began


def restart(kind, _count):
    made, _ = start(kind, 0)
    began = time.perf_counter()
    made.crash()
    made.ask("same", 1)
    return made, time.perf_counter() - began


def call(kind, count):
    made, _ = start(kind, 0)
    before = made.ask("cpu_time", None) + time.process_time()
    for number in range(count):
        made.ask("same", number)
    return made, (made.ask("cpu_time", None) + time.process_time() - before) / count


def cores(kind, count):
    made = kind(2)
    while len(set(made.ask_all("compute", [100_000] * 4))) < 2:
        pass  # until both workers have started
    began = time.perf_counter()
    made.ask_all("compute", [count] * 2)
    return made, time.perf_counter() - began


def array(kind, count):
    import numpy

    made, sent = kind(), numpy.ones(count)
    made.ask("same", sent[:1])  # the child imports NumPy
    began = time.perf_counter()
    assert made.ask("same", sent).sum() == count  # reads every page that came back
    return made, time.perf_counter() - began


def frame(kind, count):
    import numpy
    import pandas

    ids = numpy.arange(count)
    sent = pandas.DataFrame({"id": ids, "at": ids.astype("M8[s]"), "price": 1.0, "tax": 0.2})
    made = kind()
    made.ask("same", sent.head(1))  # the child imports pandas
    began = time.perf_counter()
    assert made.ask("same", sent).max()["id"] == count - 1  # reads every page that came back
    return made, time.perf_counter() - began


def main(measure, rounds, count):
    import json
    import logging
    import resource

    logging.disable()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    taken = {"otpy isolated": [], "ProcessPoolExecutor": [], "executor, forkserver": []}
    kinds = Isolated, Executor, ForkServerExecutor
    for number in range(int(rounds) + 1):
        for kind, figures in zip(kinds, taken.values(), strict=True):
            made, seconds = globals()[measure](kind, int(count))
            made.close()
            if number:  # the first round starts the fork server and the resource tracker
                figures.append(seconds)
    print(json.dumps(taken))


if __name__ == "__main__":
    main(*sys.argv[1:])
