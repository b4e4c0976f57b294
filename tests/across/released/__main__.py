"""Record what a release has: ``python -m tests.across.released WHAT [COMMIT]``.

``surface``, ``wire_names`` and ``pickles`` each write ``COMMIT.txt`` in their folder. ``formats``
writes the samples in ``tests/formats/COMMIT`` that do not exist yet. The default commit is that of
the latest release.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.helpers.paths import ROOT
from tests.helpers.releases import LATEST, unpack

HERE = Path(__file__).parent
RECORDS = {"surface": "surfaces", "wire_names": "wire_names", "pickles": "pickles"}


def main(what: str, commit: str = LATEST) -> None:
    """Run the script of that name with a release."""
    with tempfile.TemporaryDirectory() as temporary:
        home = unpack(Path(temporary), "otpy", commit=commit)
        released = {**os.environ, "PYTHONPATH": f"{home}{os.pathsep}{ROOT}"}
        if what in RECORDS:
            command = [sys.executable, str(HERE / f"{what}.py")]
            record = subprocess.check_output(command, env=released)
            (HERE / RECORDS[what] / f"{commit}.txt").write_bytes(record)
        elif what == "formats":
            samples = ROOT / "tests" / "formats" / commit
            command = [sys.executable, str(HERE / "write_formats.py"), str(samples)]
            subprocess.run(command, env=released, check=True)
        else:
            raise SystemExit(f"{what!r}; expected surface, wire_names, pickles or formats")


if __name__ == "__main__":
    main(*sys.argv[1:])
