"""Build the manual as a searchable site: ``python docs/site/build.py``, or ``tox -e docs``.

The pages are written for a repository browser. This script copies them, lets their links to other
files of the repository lead to pages, and runs Sphinx. ``docs/README.md`` gives the navigation:
each heading is a section, and the first link of each row below it is a page.

The build fails if the files that ``reference.py`` generates are not current.
"""

import gc
import posixpath
import re
import shutil
import sys
from pathlib import Path

import reference
from sphinx.cmd.build import build_main

SITE = Path(__file__).parent
ROOT = SITE.parents[1]
LINK = re.compile(r"(?<=\]\()(?!https?:|#)([^)#\s]+)")
LANGUAGES = {".py": "python", ".exs": "elixir", ".ex": "elixir", ".yml": "yaml", ".yaml": "yaml"}
LANGUAGES |= {".toml": "toml", ".html": "html", ".sql": "sql"}
RENAMED = {
    "README.md": "index.md",
    "CHANGELOG.md": "changelog.md",
    "SECURITY.md": "security.md",
    "docs/README.md": "contents.md",
}
OUTSIDE_DOCS = ("README.md", "CHANGELOG.md", "SECURITY.md", "examples/README.md")


def page_of(path: str) -> str:
    """Return the place on the site of a file or folder of the repository."""
    if path in RENAMED:
        return RENAMED[path]
    if path.startswith("docs/"):
        return path.removeprefix("docs/")
    if path in ("examples", "examples/README.md"):
        return "examples/index.md"
    if path.startswith("examples/"):
        return f"examples/{path.split('/')[1]}.md"
    return f"files/{path.strip('.').replace('/', '-')}.md"


def listing(files: list[Path], base: Path) -> str:
    """Return a section with the code of each file."""
    return "".join(
        f"## {file.relative_to(base)}\n\n`````{LANGUAGES.get(file.suffix, 'text')}\n"
        f"{file.read_text()}`````\n\n"
        for file in files
    )


def converted(path: str, pages: dict[str, str]) -> str:
    """Return a page with the links of the site. Files of code that it links to become pages."""

    def link(found: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(path), found[1]))
        page = page_of(target)
        if page.startswith("files/"):
            code = listing([ROOT / target], ROOT).removeprefix("#")
            pages[page] = f"---\norphan: true\n---\n{code}"
        return posixpath.relpath(page, posixpath.dirname(page_of(path)) or ".")

    return LINK.sub(link, (ROOT / path).read_text())


def toctree(entries: list[str], *options: str) -> str:
    """Return a table of contents."""
    return "\n".join(("\n```{toctree}", *options, "", *entries, "```\n"))


def add_moves(pages: dict[str, str]) -> None:
    """Leave a link at the old place of each page and heading in ``moved.txt``."""
    for old, new in re.findall(r"(?m)^(\w\S+) (\S+)$", (SITE / "moved.txt").read_text()):
        page, _, heading = old.partition("#")
        file, mark, anchor = new.partition("#")
        place = page_of(posixpath.normpath(f"docs/{file}"))
        target = posixpath.relpath(place, posixpath.dirname(page) or ".") + mark + anchor
        if heading:
            pages[page] += f"\n{{#{heading} .moved}}\nThis section [has moved]({target}).\n"
        else:
            notice = f"{{.moved-page}}\nThis page [has moved]({target}).\n"
            pages[page] = f"---\norphan: true\nnosearch: true\n---\n# Moved\n\n{notice}"


def sources() -> dict[str, str]:
    """Return the text of each page of the site."""
    pages: dict[str, str] = {}
    written = [file for file in (ROOT / "docs").rglob("*.md") if SITE not in file.parents]
    for file in (*written, *(ROOT / path for path in OUTSIDE_DOCS)):
        path = file.relative_to(ROOT).as_posix()
        pages[page_of(path)] = converted(path, pages)
    pages["index.md"] += toctree(["Start here <contents>"], ":hidden:")
    for section in re.split(r"^## ", pages["contents.md"], flags=re.MULTILINE)[1:]:
        title = section.partition("\n")[0]
        rows = re.findall(r"^(?:\||-|\d+\.) \[([^]]+)\]\(([^)#]+)\.md\)", section, re.MULTILINE)
        entries = [f"{text} <{page}>" for text, page in rows if not page.startswith("reference/")]
        pages["index.md"] += toctree(entries, ":hidden:", f":caption: {title}")
    examples = sorted({file.parent for file in (ROOT / "examples").glob("*/*.py")})
    for folder in examples:
        files = [one for one in sorted(folder.rglob("*")) if one.suffix in LANGUAGES]
        code = listing([one for one in files if one.read_text().strip()], folder)
        pages[f"examples/{folder.name}.md"] = f"# {folder.name}\n\n{code}"
    pages["examples/index.md"] += toctree([folder.name for folder in examples], ":hidden:")
    generated = sorted(page.removesuffix(".md") for page in pages if page.startswith("reference/"))
    pages["reference.md"] += toctree(generated, ":hidden:")
    add_moves(pages)
    return pages


def main(folder: Path) -> int:
    """Write the site into ``folder``; return the exit code, which a warning makes 1."""
    reference.check(reference.FOLDER, reference.pages())
    source = folder / "source"
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(SITE / "static", source / "static")
    shutil.copy(SITE / "conf.py", source)
    if (ROOT / "docs/images").exists():
        shutil.copytree(ROOT / "docs/images", source / "images")
    for name, text in sources().items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text(text)
    doctrees = str(folder / "doctrees")
    failed = build_main(
        ["-q", "-W", "--keep-going", "-d", doctrees, str(source), str(folder / "html")]
    )
    print(f"the site is in {folder / 'html'}")
    return failed


if __name__ == "__main__":
    gc.set_threshold(200_000)  # with the default, collections take a third of the time
    sys.exit(main(ROOT / "build" / "site"))
