"""A terminal in which the commands of a page run."""

import subprocess
import sys

from otpy.testing import eventually


class Terminal:
    """One ``otpy run``."""

    def __init__(self, folder, target, name, env):
        self.log = folder / f"{name}.log"
        command = [sys.executable, "-m", "otpy.tools.cli", "run", target, "--name", name]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log)

    def prints(self, text):
        eventually(lambda: text in self.log.read_text())

    def end(self):
        self.process.kill()
        self.process.wait()
