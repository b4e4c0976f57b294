"""Only ``otpy/_system`` depends on the operating system."""

import re
from pathlib import Path

import otpy

QUESTION = re.compile(
    r"sys\.platform|\bos\.name\b|platform\.system|\"/proc|\"/sys/|hasattr\(signal,"
    r"|(has|get)attr\((os|select|selectors|socket|time), \"|getattr\(signal, \"SIG"
)


def test_no_other_code_asks_which_system_it_is_on():
    """The simulator is exempt: it replaces those functions of the standard library that exist."""
    root = Path(otpy.__file__).parent
    asking = [
        f"{path.relative_to(root)}: {found[0]}"
        for path in root.rglob("*.py")
        if path.parent.name != "_system" and not path.match("_simulation/sandbox_*")
        if (found := QUESTION.search(path.read_text("utf-8")))
    ]
    assert asking == []
