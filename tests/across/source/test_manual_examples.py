"""The examples teach what the manual teaches, and their index is complete."""

import re

from tests.helpers.paths import ROOT

EXAMPLES = ROOT / "examples"
INDEX = (EXAMPLES / "README.md").read_text()


def linked_in(text: str) -> set[str]:
    return {*re.findall(r"\]\((\w+)/\)", text)}


def folders_with(pattern: str) -> set[str]:
    files = [file for file in EXAMPLES.glob("*/**/*.py") if re.search(pattern, file.read_text())]
    return {file.relative_to(EXAMPLES).parts[0] for file in files}


def test_only_ports_and_servers_for_elixir_define_handle_call_or_handle_cast() -> None:
    section = INDEX.partition("\n## Ports of Elixir programs\n")[2].partition("\n## ")[0]
    assert folders_with(r"def handle_(call|cast)\b") - linked_in(section) == set()


def test_each_example_has_a_row_in_the_index() -> None:
    rows = "\n".join(line for line in INDEX.splitlines() if line.startswith("|"))
    assert linked_in(rows) == folders_with(r"\S")
