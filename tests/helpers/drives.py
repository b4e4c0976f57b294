"""Drives with fewer abilities than a local disk."""

import errno
import os
import stat

from otpy._system import files


def refuse_to_sync_folders(monkeypatch, code=errno.EINVAL):
    """Make each sync of a folder fail, by default as it does on some network drives."""

    def sync_file(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(code, os.strerror(code))

    monkeypatch.setattr(files, "sync_file", sync_file)
