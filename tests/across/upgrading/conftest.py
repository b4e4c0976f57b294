"""The fixtures of this folder, and the check of the words that its tests declare."""

import pytest

from tests.across.upgrading.steps import check_words, release, releases

__all__ = ["release", "releases"]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    result = yield
    check_words(item)
    return result
