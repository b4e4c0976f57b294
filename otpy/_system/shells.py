"""The programs that a shell waits for, and to which it therefore cannot pass a signal on.

A shell runs a trap only between two commands. So a script can forward a signal only to a program
that it has started with ``&``. Linux shows the traces of such a start; other systems do not.
"""

import os
import stat
from contextlib import suppress

from otpy._system import descendants
from otpy._system.processes import LINUX, status_fields
from otpy._system.signals import existing

SHELLS = ("ash", "bash", "dash", "ksh", "mksh", "sh", "zsh")
# The signals of a terminal's keys. A shell expects its foreground job to get them, too.
KEY_SIGNALS = existing("SIGINT", "SIGQUIT")
IGNORED_SIGNALS = 30  # a position in ``status_fields``


def foreground_of(pid: int) -> list[int]:
    """Return the foreground jobs of a shell and of its subshells; none for another program."""
    executable, _, _ = descendants.command_line(pid).partition(" ")
    if not LINUX or os.path.basename(executable) not in SHELLS:
        return []
    found: list[int] = []
    for child in descendants.children(pid):
        with suppress(OSError):  # it has ended, or belongs to another user
            if not _is_in_background(child, pid):
                found += [child, *foreground_of(child)]
    return found


def _is_in_background(pid: int, shell: int) -> bool:
    """Return whether a program has any trace of ``&``. It may have removed some of them."""
    if os.getpgid(pid) != os.getpgid(shell):  # the script has turned job control on
        return True
    ignored = int(status_fields(pid)[IGNORED_SIGNALS])
    if any(ignored >> (number - 1) & 1 for number in KEY_SIGNALS):
        return True
    # The shell gives it /dev/null for reading only. The one that otpy gives a shell is writable.
    stdin = f"/proc/{pid}/fd/0"
    return os.readlink(stdin) == os.devnull and not os.lstat(stdin).st_mode & stat.S_IWUSR
