"""Only ``otpy/_system`` depends on the operating system."""

import re
from pathlib import Path

import otpy

QUESTION = re.compile(
    r"sys\.platform|\bos\.name\b|platform\.system|\"/proc|\"/sys/|hasattr\(signal,"
    r"|(has|get)attr\((os|select|selectors|socket|time), \"|getattr\(signal, \"SIG"
)
# Before Python 3.14, these may raise ``PermissionError`` in a folder that may not be entered. An
# object's own ``path`` is no search, and a ledger has an ``exists`` of its own.
PROBE = re.compile(
    r"(?<!self\.path)(?<!self)(?<!database)\.((is_dir|is_file|is_symlink|exists)\(\)|r?glob\()"
)
# These files probe what the user has named, what otpy has made, or what is always open.
MAY_PROBE = (
    *("ra/*", "testing/cluster.py", "testing/drill.py", "tools/run/options.py"),
    *("_system/files.py", "_system/libraries.py", "_system/siblings.py"),
    *("application/_spec.py", "distribution/cookie.py", "peer/_loading.py"),
    *("cron/_move.py", "cron/urls.py", "django/_ledger.py"),
)


def test_no_other_code_asks_which_system_it_is_on():
    """The simulator is exempt: it replaces those functions of the standard library that exist."""
    root = Path(otpy.__file__).parent
    asking = [
        f"{path.relative_to(root)}: {found[0]}"
        for path in root.rglob("*.py")
        if path.parent.name != "_system" and not path.match("simulation/sandbox_*")
        if (found := QUESTION.search(path.read_text("utf-8")))
    ]
    assert asking == []


def test_a_search_takes_a_denied_folder_for_a_missing_one():
    probing = [
        f"{path}: {found[0]}"
        for path in Path(otpy.__file__).parent.rglob("*.py")
        if not any(map(path.match, MAY_PROBE))
        if (found := PROBE.search(path.read_text("utf-8")))
    ]
    assert probing == [], "to look for a file, use os.path.exists, isdir, isfile, or glob's glob"
