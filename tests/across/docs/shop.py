"""The pages of the shop, followed as a reader follows them.

A block that begins with a file's name is that file, or a part to add to it. Run as a program,
this module types a session of a page at Python's prompt, and fails if it gets another answer.
"""

import doctest
import re
import sys
import textwrap
from pathlib import Path

from otpy.testing import eventually

DOCS = Path(__file__).parents[3] / "docs"  # as a program, this module cannot import the helpers
PAGES = ("durable-servers", "saved-tasks", "watching", "rows", "refunds", "process-per-key")
FILE = re.compile(r"```\w+\n(?:#|--) (\w+\.\w+)(?:, (.*?))?\n(.*?)```", re.DOTALL)
TIMEOUT = 60  # seconds, for a busy machine


def text_of(page):
    return (DOCS / f"{page}.md").read_text()


def blocks(page, language):
    return re.findall(rf"```{language}\n(.*?)```", text_of(page), re.DOTALL)


def files_after(last_page):
    """Return the files that a reader has at the end of a page."""
    files = {}
    for page in PAGES[: PAGES.index(last_page) + 1]:
        for name, place, code in FILE.findall(text_of(page)):
            if place == "above the class Order":
                files[name] = files[name].replace("class Order(", f"{code}\n\nclass Order(")
            elif place == "in the class Order":
                files[name] = with_members(files[name], code)
            else:
                assert place in ("", "complete")
                files[f"{place}_{name}" if place else name] = code
    return files


def with_members(module, code):
    """Add methods and attributes to ``Order``, in place of those with the same names."""
    before, body, after = re.fullmatch(
        r"(?s)(.*class Order\(\w+\):\n)(.*?)(\n\n\n.*)", module
    ).groups()
    members = [*body.split("\n\n"), *textwrap.indent(code.rstrip(), "    ").split("\n\n")]
    by_name = {re.search(r"def \w+|\w+ = ", member)[0]: member for member in members}
    return before + "\n\n".join(by_name.values()) + after


def write_files(folder, last_page):
    for name, code in files_after(last_page).items():
        (folder / name).write_text(code)


def sessions(page):
    """Return what a reader types at the prompt, for each start of Python."""
    return re.split(r"(?=>>> from otpy import)", "".join(blocks(page, "pycon")))[1:]


def replay(session):
    names = {}

    def enter(example):
        report = []
        test = doctest.DocTest([example], names, "the prompt", None, None, None)
        doctest.DocTestRunner().run(test, out=report.append, clear_globs=False)
        assert not report, "".join(report)
        names.update(test.globs)
        return True

    for example in doctest.DocTestParser().get_examples(session):
        if example.source.endswith(" later\n"):
            eventually(lambda example=example: enter(example), TIMEOUT)
        else:
            enter(example)


if __name__ == "__main__":
    sys.path[0] = ""
    replay(sys.argv[1])
