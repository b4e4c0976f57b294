"""This file is for otpy's own test runs. You do not need it when you copy an example."""

import pytest


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Add the options that tox passes, also in a run that selects only examples."""
    pluginmanager.import_plugin("tests.helpers.budget")
