"""All tests share one host, because its file system takes a minute or more to build."""

import os

import pytest

from tests.across.recipes.as_root import debian
from tests.across.recipes.as_root.host import Host
from tests.across.recipes.as_root.sandbox import new_sandbox


@pytest.fixture(scope="package")
def host():
    with new_sandbox() as sandbox:
        usual = os.umask(0o022)  # the services must be able to read what the tests write
        made = Host(sandbox, debian.build(sandbox))
        try:
            made.boot()
            yield made
        finally:
            made.switch_off()
            os.umask(usual)
