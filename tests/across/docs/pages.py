"""The pages of the manual."""

from tests.helpers.paths import DOCS, ROOT

GENERATED = sorted((DOCS / "reference").glob("*.md"))
WRITTEN = sorted({*DOCS.rglob("*.md")} - {*GENERATED})
PAGES = [ROOT / "README.md", ROOT / "examples" / "README.md", *WRITTEN]
