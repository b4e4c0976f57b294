"""Compares the output that a page shows with what a program has printed.

Each block of output has a name after its language, as in "```text takeover".

- A ``console`` block is one command after ``$``, and all that the command prints.
- A ``text`` block is an excerpt of whole lines. In a log, each record is looked for separately,
  because other records may come between them, and threads may log in either order. The further
  lines of a record are indented.

In both, ``...`` stands for omitted text, and long lines may be wrapped.
"""

import re
import shlex

from tests.helpers.paths import DOCS

PAGES = [
    *sorted(DOCS.glob("tutorial/*.md")),
    *(DOCS / f"{name}.md" for name in ("operations", "metrics", "troubleshooting")),
]
CODE = ("python", "sh", "toml", "promql", "mermaid")  # a block in any other language is output
BLOCKS = [
    (name, text)
    for page in PAGES
    for language, name, text in re.findall(
        r"(?s)```(\w*) ?(.*?)\n(.*?)```", page.read_text("utf-8")
    )
    if language not in CODE
]
# What differs from run to run, and its replacement.
VARYING = {
    r"(?m)^[\d-]{10} [\d:]{8},\d+ ": "",  # the time of a log record
    r"(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d(\.\d+)?": "TIME",
    r"(?<= ready ).* MB": "LOAD",  # in a row of ``otpy ls``
    r"\d+%,? +[\d.]+": "LOAD",  # the busy share, and the messages in a second
    r"\b\d[\d.]* ?(ms|s|min)\b|(?<=seconds=)\S+": "DURATION",
    r"\b[\da-f]{8}-[\da-f-]{27}|(?<=\?token=)\S+": "ID",
    r"\d+\.\d+\.\d+\.\d+|(?<=@)(sim|nohost)\b": "HOST",
    r"(?<=HOST:)\d+": "PORT",
    r"(-[\da-f]{6})?-\d+(?=[@.])|(?<=as process )\d+": "PID",  # of the operating system
    r"(?<![\d.])\.\d+\b": ".PID",  # of otpy
    r"(?<=\.py:)\d+": "LINE",
}


def command_of(name):
    """Return the words of the command in a ``console`` block."""
    return shlex.split(dict(BLOCKS)[name].splitlines()[0].removeprefix("$ "))


def shows(name, printed):
    """Assert that the block with this name shows what was printed. It suits ``eventually``."""
    block = dict(BLOCKS)[name]
    assert matches(block, printed), f"the page shows:\n{block}\nbut the output is:\n{printed}"
    return True


def matches(block, printed):
    block, printed = _steady(block), _steady(printed)
    if block.startswith("$ "):
        return bool(re.fullmatch(_pattern(block.partition("\n")[2]), printed.strip()))
    records = re.split(r"\n(?=\S)", block) if re.match("INFO|WARNING|ERROR", block) else [block]
    return all(re.search(rf"(?m)^ *{_pattern(record)} *$", printed) for record in records)


def _steady(text):
    for pattern, replacement in VARYING.items():
        text = re.sub(pattern, replacement, text)
    return text


def _pattern(text):
    pieces = (r"\s+".join(map(re.escape, piece.split())) for piece in text.split("..."))
    return "(?s:.*?)".join(pieces)
