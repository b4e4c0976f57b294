"""The default ledger without a cluster's database: an SQLite file in the user's home directory.

Rules. All programs that have an entry in common must find the same file, also if they are started
in different ways, have different crontabs, or have a different environment, as a service and a
shell do. Different applications must not meet, because their entries may have equal names. So the
file belongs to the folder from which the code of the jobs is imported, and not to the current
directory, to a cookie (a user's programs share one by default) or to a variable.
"""

import hashlib
import re
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from otpy._system.files import make_folder
from otpy.cron._callables import Call
from otpy.cron._database import LedgerMoved
from otpy.cron._entry import Planned
from otpy.cron._sqlite import SqliteDatabase
from otpy.terms.errors import StoreRefused

GIVE = (
    'give Cron another one: {"ledger": "sqlite:////PATH/jobs.db"} in a folder that it may write '
    'to, or {"ledger": "postgresql://USER@HOST/DATABASE"}'
)
LIBRARIES = {"site-packages", "dist-packages"}


class DefaultDatabase(SqliteDatabase):
    """The file for a crontab. Raises ``StoreRefused`` if the user has no home directory."""

    def __init__(self, crontab: Iterable[Planned]) -> None:
        try:
            home = Path.home()
        except RuntimeError:
            raise StoreRefused(
                f"there is no home directory in which cron could keep its ledger; {GIVE}"
            ) from None
        folder = application_folder(one.entry.job for one in crontab)
        super().__init__(str(home / ".otpy" / "cron" / _file_name(folder)))

    @property
    def url(self) -> str:
        """The value of the option "ledger" that names this file."""
        return f"sqlite:///{quote(Path(self.path).as_posix(), safe='/: ')}"

    def make_folder(self) -> None:
        folder = Path(self.path).parent
        try:
            Path.home().stat()  # a missing home directory is not ours to create
            make_folder(folder, parents_mode=0o700)
        except OSError as error:
            raise StoreRefused(
                f"cron cannot keep its ledger in {folder} ({error.strerror}); {GIVE}"
            ) from None

    def open(self) -> None:
        self.make_folder()
        try:
            super().open()
        except LedgerMoved:
            raise
        except StoreRefused as error:
            raise StoreRefused(f"cron cannot use its ledger {error}; {GIVE}") from error


def application_folder(jobs: Iterable[Any]) -> Path:
    """Return the folder from which the code of the first job is imported.

    Jobs of installed packages count only if there are no others. They belong to the environment in
    which they are installed. Without any code the current directory counts.
    """
    found = list(_folders(jobs))
    own = [folder for folder in found if not _is_library(folder)]
    if own:
        return own[0]
    return Path(sys.prefix if found else ".").resolve()


def _folders(jobs: Iterable[Any]) -> Iterator[Path]:
    for job in jobs:
        while isinstance(job, partial):
            job = job.func
        module = None if isinstance(job, Call) else sys.modules.get(str(job.__module__))
        file = getattr(module, "__file__", None)
        if module is None or file is None:
            continue
        spec = module.__spec__  # None for a script
        path = Path(file).resolve()
        packages = 0 if spec is None else spec.name.count(".") + (path.stem == "__init__")
        yield path.parents[packages]


def _is_library(folder: Path) -> bool:
    standard = Path(sysconfig.get_path("stdlib")).resolve()
    return bool(LIBRARIES & {*folder.parts}) or folder.is_relative_to(standard)


def _file_name(folder: Path) -> str:
    """Return a name that people recognize, with a part that differs for each folder."""
    readable = re.sub(r"[^\w.-]", "_", folder.name)[:40]
    return f"{readable}-{hashlib.sha256(bytes(folder)).hexdigest()[:8]}.db"
