"""The user who runs this program, and the folders and files that belong to that user."""

import os
import sys
from contextlib import suppress
from pathlib import Path


def user_id() -> int:
    """Return the ``st_uid`` of the user's files. On Windows all files have 0."""
    return 0 if sys.platform == "win32" else os.getuid()


def session_folder() -> Path:
    """Return the runtime directory of the user's login sessions. It exists only with systemd."""
    return Path(f"/run/user/{user_id()}")


def home_folders() -> set[str]:
    """Return the user's home folder by the environment and by the account, which may differ."""
    homes = {os.path.expanduser("~")} - {"~"}
    if sys.platform != "win32":
        import pwd

        with suppress(KeyError):  # a container may have no account for its user
            homes.add(pwd.getpwuid(os.geteuid()).pw_dir)
    return homes


def is_open_to_others(path: Path) -> bool:
    """Return whether the mode of a file gives other users access. Raises ``OSError``.

    Windows has no such modes. There a file inherits the access list of the user's profile.
    """
    return sys.platform != "win32" and bool(path.stat().st_mode & 0o077)
