"""A candidate in SQLite, on a host whose wall clock is wrong.

``python shifted_clock.py KIND FILE TTL SHIFT``. Each line of input is a new shift in seconds. The
program answers it with the kinds of the node's problems.
"""

import logging
import sys
import time


def election_of(kind, file, ttl):
    if kind == "in_database":
        from otpy import election

        return election.in_database("report", f"sqlite:///{file}", ttl)

    import django
    from django.conf import settings

    from otpy.django import DatabaseElection

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": file}
    settings.configure(DATABASES={"default": database}, TIME_ZONE=None)
    django.setup()
    return DatabaseElection("report", ttl=ttl)


def main(kind, file, ttl, shift):
    real_time = time.time
    time.time = lambda: real_time() + shift  # otpy binds the function when it is imported
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")

    from otpy import Leader, gen_server, start_node

    class Report(Leader, election=election_of(kind, file, ttl)):
        def elected(self, arg, lease):
            print("elected", flush=True)

    with start_node("a@127.0.0.1", discovery=[]) as node, node.attached():
        gen_server.start(Report, None)
        for line in sys.stdin:
            problems = [one["kind"] for one in node.problems.current()]
            shift = float(line)
            print("problems:", problems, flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], float(sys.argv[3]), float(sys.argv[4]))
