"""Copies for the benchmark ``one_copy`` that run huey, or start their program by sudo or cron.

sudo and cron find their configuration in a mount namespace that belongs to one copy.
"""

import shlex
import shutil
from contextlib import closing

import pytest

from tests.devtools.benchmarks.one_copy import Copy
from tests.helpers import needs, programs
from tests.helpers.mounts import Namespace
from tests.helpers.programs import PYTHON

# Without !fqdn, sudo may ask a name server about this host.
SUDOERS = """\
Defaults !fqdn, !syslog, !mailerpath, env_reset, use_pty, env_keep += "WHO WITNESS"
nobody ALL = (daemon) NOPASSWD: ALL
"""
CRONTAB = """\
MAILTO=""
WHO={who}
WITNESS={witness}
@reboot root sh {job}
"""
# A job is done only when the next one has begun, so a kill at any instant loses one.
JOBS = """
note() { echo "$WHO $1" >> "$WITNESS"; }
note works
until [ "$stopping" ]; do sleep 0.2; note works; note done; done
sleep 0.5
echo cleaned up
note done
"""
PROGRAMS = {
    "obeys SIGTERM": ["sh", "-c", JOBS],
    "handles SIGTERM": ["sh", "-c", f"trap stopping=1 TERM {JOBS}"],
    "ignores SIGTERM": ["sh", "-c", f"trap '' TERM {JOBS}"],
    "huey": [PYTHON, "-m", "huey.bin.huey_consumer", "tests.across.drills.huey_shop.huey"],
}


class Direct(Copy):
    """otpy starts the program itself."""

    known_programs = PROGRAMS


class BehindSudo(Copy):
    """otpy runs as ``nobody`` and the program as ``daemon``, so only sudo can signal it."""

    known_programs = PROGRAMS

    def prepare(self, tool, program, home):
        sudo = [needs.program("sudo"), "-n", "-u", "daemon"]
        sudoers = home / "sudoers"
        sudoers.write_text(SUDOERS)
        sudoers.chmod(0o440)
        namespace = Namespace(home.parent, {"/etc/sudoers": sudoers})
        self.resources.enter_context(closing(namespace))
        shutil.chown(home, "nobody")
        shutil.chown(self.witness, "daemon")
        for path in (home.parent, home, home / "witnessed"):
            path.chmod(0o755)
        as_nobody = namespace.enter(home, "nobody")
        attempt = programs.run([*as_nobody, *sudo, PYTHON, "-V"], code=None)
        if attempt.returncode:
            pytest.skip(f"this machine refuses to run Python by sudo: {attempt.stderr.strip()}")
        return [*as_nobody, *tool, *sudo, *program]


class BehindCron(Copy):
    """The tool runs ``cron -f``, whose only job is the program."""

    known_programs = PROGRAMS

    def prepare(self, tool, program, home):
        needs.program("cron")
        job = home / "job"
        job.write_text(f"exec {shlex.join(program)}")
        crontab = home / "crontab"
        crontab.write_text(CRONTAB.format(who=self.who, witness=self.witness, job=job))
        crontab.chmod(0o644)
        empty = home / "empty"
        empty.mkdir(0o755)
        files = {"/etc/crontab": crontab, "/etc/cron.d": empty, "/var/spool/cron/crontabs": empty}
        # cron runs an @reboot job if /run has no mark of an earlier start.
        namespace = self.resources.enter_context(closing(Namespace(home.parent, files)))
        return [*namespace.enter(home), *tool]


class InCrowdedTree(BehindCron):
    """The tool runs ``crowded_tree.py``."""

    def await_start(self):
        super().await_start()
        self.terminal.prints("the command runs\n", "the task runs")
