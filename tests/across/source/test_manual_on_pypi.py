"""What an index of packages shows of this one."""

import re

import pytest

from tests.helpers.paths import ROOT


@pytest.fixture(scope="module")
def metadata():
    """The METADATA of a wheel that is built now; the installed one may be out of date."""
    pytest.importorskip("hatch_fancy_pypi_readme")
    builder = pytest.importorskip("hatchling.builders.wheel").WheelBuilder(str(ROOT))
    return builder.config.core_metadata_constructor(builder.metadata)


def test_the_description_has_no_links_into_the_repository(metadata):
    assert "## Pages" in metadata
    assert re.findall(r'(?m)(?:\]\(|^\[.+\]: |\b(?:src|href)=")(?!https?:).*', metadata) == []


def test_the_description_has_no_remains_of_a_picture(metadata):
    captions = re.findall(r"!\[([^]]+)\]\((?!https?:)", (ROOT / "README.md").read_text())
    assert [caption for caption in captions if caption in metadata] == []


def test_the_description_says_how_to_install_from_the_index(metadata):
    text = " ".join(metadata.split())
    assert "pip install otpy-actors &&" in text
    assert "on no index" not in text
    assert "from a checkout" not in text


def test_the_classifiers_name_only_the_system_on_which_the_tests_run(metadata):
    assert re.findall(r"Operating System :: (.*)", metadata) == ["POSIX :: Linux"]
