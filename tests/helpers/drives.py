"""Drives with fewer abilities than a local disk."""

import errno
import os
import stat

from otpy._system import files


def refuse_to_sync_folders(monkeypatch):
    """Make each sync of a folder fail, as it does on some network drives."""

    def sync_file(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(files, "sync_file", sync_file)
