"""Record what a release has: ``python -m tests.released WHAT [COMMIT]``.

``surface`` writes ``surfaces/COMMIT.txt``, and ``wire_names`` and ``pickles`` a file of that name.
``formats`` writes the files in ``tests/formats`` that do not exist yet. The default commit is that
of the latest release.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.released.released import FIRST, LATEST, REPOSITORY, unpack

HERE = Path(__file__).parent
RECORDS = {"surface": "surfaces/{}.txt", "wire_names": "wire_names.txt", "pickles": "pickles.txt"}


def main(what: str, commit: str = LATEST) -> None:
    """Run the script of that name with a release."""
    with tempfile.TemporaryDirectory() as temporary:
        home = unpack(Path(temporary), "otpy", commit=commit)
        released = {**os.environ, "PYTHONPATH": f"{home}{os.pathsep}{REPOSITORY}"}
        if what in RECORDS:
            with (HERE / RECORDS[what].format(commit)).open("w") as file:
                command = [sys.executable, str(HERE / f"{what}.py")]
                subprocess.run(command, env=released, stdout=file, check=True)
        elif what == "formats":
            script = HERE / ("write_leases.py" if commit == FIRST else "write_formats.py")
            command = [sys.executable, str(script), str(REPOSITORY / "tests" / "formats")]
            subprocess.run(command, env=released, check=True)
        else:
            raise SystemExit(f"{what!r}; expected surface, wire_names, pickles or formats")


if __name__ == "__main__":
    main(*sys.argv[1:])
