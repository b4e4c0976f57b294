"""A terminal in which the commands of a page run."""

import subprocess
import sys

from otpy.testing import eventually
from tests.across.docs.output import shows


class Terminal:
    """One ``otpy run``. If ``name`` is None, the node chooses its own."""

    def __init__(self, folder, target, name, env):
        self.log = folder / f"{name or 'node'}.log"
        command = [sys.executable, "-m", "otpy.tools.cli", "run", target]
        if name is not None:
            command += ["--name", name]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log)

    def prints(self, text, timeout=None):
        eventually(lambda: text in self.log.read_text(), timeout)

    def shows(self, name, timeout=None):
        """Wait until the log has the block of output with this name."""
        eventually(lambda: shows(name, self.log.read_text()), timeout)

    def end(self):
        self.process.kill()
        self.process.wait()
