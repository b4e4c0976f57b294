"""A private mount namespace, in which a test can configure sudo or cron for itself alone.

::

    with closing(Namespace(folder, {"/etc/sudoers": folder / "sudoers"})) as namespace:
        programs.run([*namespace.enter(folder, "nobody"), "sudo", "-u", "daemon", "true"])
"""

import os
import pwd
import shlex
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers import needs, programs
from tests.helpers.paths import ROOT

# The input also ends if pytest is killed. A zombie has no namespace, so the loop does not see it.
KEEPER = """
echo ready
read -r line || true
found=yes
while [ "$found" ]; do
    found=
    for process in /proc/[0-9]*; do
        if [ "$process" != /proc/$$ ] && [ "$process/ns/mnt" -ef /proc/$$/ns/mnt ]; then
            kill -KILL "${process#/proc/}" 2>/dev/null && found=yes
        fi
    done
done
"""


class Namespace:
    """A view of the files with an empty ``/run``. Closing it kills all that was started in it.

    ``replacements`` maps paths of the machine to the files or folders that stand in for them. Every
    account can reach ``folder``, Python and the repository, even if they are in root's home.
    """

    def __init__(self, folder, replacements):
        if os.geteuid() != 0:
            pytest.skip("it needs root, to make a mount namespace")
        commands = [["mount", "-n", "--bind", new, old] for old, new in replacements.items()]
        commands += covers([folder, ROOT, sys.prefix, sys.base_prefix])
        script = "\n".join(shlex.join(map(str, words)) for words in commands) + KEEPER
        self._keeper = programs.start(
            [needs.program("unshare"), "--mount", "--propagation=private", "sh", "-ec", script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,  # so that it survives Ctrl-C, and cleans up
        )
        if not self._keeper.stdout.readline():
            _, reason = self._keeper.communicate()
            pytest.skip(f"this machine refuses a mount namespace: {reason.strip()}")

    def enter(self, cwd, user="root"):
        """Return the words to put before a command, which keeps the pid of the first word."""
        account = pwd.getpwnam(user)
        ids = [f"--setuid={account.pw_uid}", f"--setgid={account.pw_gid}"]
        return ["nsenter", f"--target={self._keeper.pid}", "--mount", *ids, "env", f"--chdir={cwd}"]

    def close(self):
        self._keeper.communicate(timeout=programs.TIMEOUT)


def covers(folders):
    """Return commands that hide ``/run`` and the closed parents of these folders, but not them."""
    kept = {}
    for folder in sorted({Path(one).resolve() for one in folders}):
        closed = [parent for parent in folder.parents if not parent.stat().st_mode & stat.S_IXOTH]
        if closed:
            kept.setdefault(closed[-1], []).append(folder)
    commands = [["umask", "022"]]
    for parent, children in {**kept, Path("/run"): []}.items():
        # The working directory remains the hidden folder, so relative paths still lead into it.
        commands.append(["cd", parent])
        commands.append(["mount", "-n", "-t", "tmpfs", "-o", "mode=755", "tmpfs", parent])
        for child in children:
            source = child.relative_to(parent)
            commands.append(["mkdir", "-p", child])
            commands.append(["mount", "-n", "--no-canonicalize", "--rbind", source, child])
    return commands
