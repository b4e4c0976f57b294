"""Makes a fork server fail as at the limit of processes, which does not apply to root."""

import errno
import os


def _fork():
    raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))


os.fork = _fork
