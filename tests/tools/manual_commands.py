"""The commands that ``docs/operations.md`` shows without their output."""

import re

from tests.helpers.paths import DOCS

PAGE = (DOCS / "operations.md").read_text()
SCRIPTS = "".join(re.findall(r"```sh\n(.*?)```", PAGE, re.DOTALL))
COMMANDS = dict.fromkeys(
    re.findall(r"`(otpy [^`\n]+)`", PAGE) + re.findall(r"^(otpy [^|\n]*)$", SCRIPTS, re.MULTILINE)
)
(PIPELINE,) = (line for line in SCRIPTS.splitlines() if "|" in line)
TASKS = [line for line in COMMANDS if line.startswith("otpy tasks")]  # these need a store
