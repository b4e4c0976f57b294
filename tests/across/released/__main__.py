"""Record a release: ``python -m tests.across.released COMMIT``.

The command adds the release to ``releases.txt``, writes the samples of its stored formats to
``tests/formats/COMMIT``, and replaces the three records in this folder. It never changes an
existing sample. Without a commit, it renews the records of the latest release.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.helpers.paths import FORMATS, ROOT
from tests.helpers.releases import LATEST, LIST, RELEASES, git, unpack

HERE = Path(__file__).parent
RECORDS = ("surface", "wire_names", "pickles")  # each script prints the file of its name


def version_of(commit: str) -> str:
    """Return the version of a commit, without a last number of 0."""
    source = git("show", f"{commit}:otpy/__init__.py").decode()
    (version,) = re.findall(r'__version__ = "(.+)"', source)
    if "dev" in version:
        raise SystemExit(f"{commit} has the version {version}, so it is no release")
    return version.removesuffix(".0")


def main(commit: str = LATEST) -> None:
    """Run the scripts of this folder on the code of a release."""
    version = version_of(commit)
    if RELEASES.get(version, commit) != commit:
        raise SystemExit(f"{LIST.name} has {version} already, as {RELEASES[version]}")
    with tempfile.TemporaryDirectory() as temporary:
        home = unpack(Path(temporary), "otpy", commit=commit)
        released = {**os.environ, "PYTHONPATH": f"{home}{os.pathsep}{ROOT}"}
        command = [sys.executable, HERE / "write_formats.py", FORMATS / commit]
        subprocess.run(command, env=released, check=True)
        for name in RECORDS:
            record = subprocess.check_output([sys.executable, HERE / f"{name}.py"], env=released)
            (HERE / f"{name}.txt").write_bytes(record)
    if version not in RELEASES:
        LIST.write_text(f"{LIST.read_text()}{version} {commit}\n")
        removed = HERE / "removed.txt"
        removed.write_text("".join(re.findall(r"(?m)^#.*\n", removed.read_text())))


if __name__ == "__main__":
    main(*sys.argv[1:])
