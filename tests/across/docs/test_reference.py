"""The generated reference is current, and the examples in its docstrings run."""

import os
import re
import subprocess
import sys

import pytest

from otpy import GenServer, gen_server, horde
from tests.helpers import forking
from tests.helpers.paths import DOCS

sys.path.append(str(DOCS / "site"))
import reference


def test_the_reference_is_current_for_any_user_terminal_and_hash_seed(tmp_path):
    for library in ("django", "opentelemetry", "prometheus_client", "starlette", "uvicorn"):
        pytest.importorskip(library)
    other = {"HOME": str(tmp_path), "USER": "other", "COLUMNS": "43", "PYTHONHASHSEED": "78"}
    done = subprocess.run(
        [sys.executable, reference.__file__, "--check"],
        env=os.environ | other,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("value", [GenServer, gen_server.request, horde.child_spec])
def test_the_example_of_a_docstring_runs(value, own_cluster):
    (example,) = re.findall(r"```python\n(.*?)```", reference.text_of(value), re.DOTALL)
    program = f"from otpy import GenServer, Ok, gen_server, horde, supervisor\n{example}"
    done = forking.run(["-c", program], env=own_cluster, cwd=own_cluster["HOME"], timeout=30)
    assert done.returncode == 0, done.stderr
