"""The tutorial and the shop get by with the names that the manual's first page lists."""

import re

import pytest

import otpy
from tests.across.docs import shop
from tests.helpers.paths import DOCS

SECTION = shop.text_of("README").partition("## The names that you need")[2].partition("\n## ")[0]
LISTED = {*re.findall(r"`([\w.]+)`", SECTION)}
IMPORTED = LISTED & {*otpy.__all__}
TUTORIAL = [f"tutorial/{page.stem}" for page in sorted((DOCS / "tutorial").glob("*.md"))]


def test_the_list_stays_short():
    assert 15 <= len(IMPORTED) <= 22


@pytest.mark.parametrize("page", [*TUTORIAL, *shop.PAGES])
def test_the_code_of_a_page_uses_only_listed_names(page):
    code = "".join(shop.blocks(page, r"py[\w ]+")).replace("aio.", "")
    imports = re.findall(r"from otpy[\w.]* import (.+)", code)
    used = {name for names in imports for name in names.split(", ")}
    used |= {*re.findall(rf"\b(?:otpy(?!\.testing)|{'|'.join(IMPORTED)})\.\w+", code)}
    assert used - LISTED == set()
