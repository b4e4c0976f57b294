"""A host that boots with its real systemd, in namespaces of the machine."""

from pathlib import Path

import pytest

from tests.across.recipes.as_root.sandbox import NAMESPACES
from tests.helpers import programs
from tests.helpers.programs import TIMEOUT
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

BOOT = Path(__file__).with_name("boot.sh")
REFUSED = 77  # the exit code of that script if the machine refuses one of its steps
ENVIRONMENT = [
    "PATH=/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME=/root",
    "LANG=C.UTF-8",
    "SYSTEMD_PAGER=",
]


class Host:
    def __init__(self, sandbox, root):
        self.sandbox, self.root = sandbox, root
        self.boots = 0
        self.console = None
        self.init = None  # systemd's process id on the machine

    def boot(self):
        """Boot, and return as soon as ordinary services may start."""
        self.boots += 1
        command = ["unshare", *NAMESPACES, "--fork", "--kill-child", "bash", BOOT, self.root]
        self.console = Terminal(self.sandbox.inside(self._cgroup, *command), start_new_session=True)
        until(self._is_up)

    @property
    def _cgroup(self):
        return f"boot-{self.boots}"

    def _is_up(self):
        if (code := self.console.process.poll()) is not None:
            self.console.wait()
            if code == REFUSED:
                pytest.skip(f"this machine refuses to boot a host: {self.console.text.strip()}")
            pytest.fail(f"systemd has ended with {code}: {self.console.text}")
        # systemd moves itself into this cgroup, by which time it has its own root.
        if not (self.sandbox.cgroup / self._cgroup / "init.scope").exists():
            return False
        self.init = self.init or self._first_process()
        return self.succeeds("systemctl is-active basic.target")

    def _first_process(self):
        pid = self.console.process.pid
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def reboot(self):
        self.run("systemctl reboot", code=None)  # systemd may kill the command before it has ended
        self.console.wait()
        self.switch_off()
        self.boot()

    def switch_off(self):
        self.console.close()
        self.init = None

    def command(self, script):
        """Return the command line that runs a script in the host, as root."""
        enter = ["nsenter", "--target", self.init, *NAMESPACES, "--root", "--wd"]
        shell = ["env", "-i", *ENVIRONMENT, "bash", "-euc", script]
        return self.sandbox.inside(f"{self._cgroup}/init.scope", *enter, *shell)

    def run(self, script, code=0, timeout=TIMEOUT):
        """Run a script, and return what it has written to stdout."""
        return programs.run(self.command(script), code=code, timeout=timeout).stdout.strip()

    def succeeds(self, script):
        return programs.run(self.command(script), code=None).returncode == 0

    def path(self, name):
        return self.root / name.lstrip("/")

    def write(self, name, text):
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        self.path(name).write_text(text)

    def get(self, address, path):
        """Return the body of an answer with status 200, or else None."""
        done = programs.run(self.command(f"curl -fsS -m 40 http://{address}/{path}"), code=None)
        return None if done.returncode else done.stdout.strip()
