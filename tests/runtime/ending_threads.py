"""A program in which many threads end after they have used greenlets."""

import logging
import os
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from threading import Thread

from greenlet import getcurrent

from otpy import CallExit, GenServer, Stop, gen_server

THREADS, ROUNDS = 2, 1000


class Failing(GenServer):
    def handle_call(self, request, from_, state):
        return Stop("failed")


def crash_a_server():
    """Its thread logs the report in a greenlet."""
    with suppress(CallExit):
        gen_server.call(gen_server.start(Failing, None), None)


def outlive_a_thread():
    """Keep the main greenlet of a thread until just after that thread has ended."""
    kept = []
    thread = Thread(target=lambda: kept.append(getcurrent()))
    thread.start()
    thread.join()


def main(work):
    logging.basicConfig(filename=os.devnull)
    crash_a_server()  # both kinds of work need otpy's runtime to be loaded
    with ThreadPoolExecutor(THREADS) as pool:
        rounds = [pool.submit(work) for _ in range(ROUNDS)]
        for one in rounds:
            # greenlet cleans up on the main thread, and only while that thread runs Python code.
            while wait([one], timeout=0.0002).not_done:
                pass
            one.result()


if __name__ == "__main__":
    main(globals()[sys.argv[1]])
