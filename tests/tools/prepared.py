"""A process that has otpy's commands loaded, and forks one for each call.

That takes a fifth of the CPU time of a new interpreter. Each command is an OS process of its own.
"""

import json
import os
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path


class Prepared:
    """The process that forks the commands."""

    def __init__(self, environment):
        self.child = subprocess.Popen(
            [sys.executable, "-P", __file__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment,
        )

    def run(self, words, environment):
        """Run a command to its end; return the exit code, the output and the errors."""
        with tempfile.TemporaryDirectory() as folder:
            files = [f"{folder}/out", f"{folder}/err"]
            print(json.dumps([words, environment, files]), file=self.child.stdin, flush=True)
            code = int(self.child.stdout.readline())
            return code, *(Path(file).read_text() for file in files)

    def close(self):
        with self.child:
            self.child.stdin.close()


# In that process.


def serve():
    from otpy.distribution.cookie import secret_key
    from otpy.tools.look import command, connecting  # noqa: F401 - loaded for the commands

    secret_key(os.environ["OTPY_COOKIE"])  # derived once, not by each command
    for line in sys.stdin:
        pid = os.fork()
        if pid == 0:
            do(*json.loads(line))
        print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), flush=True)


def do(words, environment, files):
    """Be the command, from the fork to the end."""
    from otpy.tools.cli import main

    code = 1
    try:
        nothing = os.open(os.devnull, os.O_RDONLY)
        written = [os.open(file, os.O_WRONLY | os.O_CREAT) for file in files]
        for number, opened in enumerate([nothing, *written]):
            os.dup2(opened, number)
        os.environ.clear()
        os.environ.update(environment)
        code = main(words)
    except SystemExit as end:
        code = end.code
    except BaseException:  # noqa: BLE001 - it must not return into the code of its parent
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code or 0)


if __name__ == "__main__":
    serve()
