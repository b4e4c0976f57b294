"""Connections, transactions and settings, inside a program that has the app installed."""

from pathlib import Path

import pytest

LONG = pytest.mark.long
PROBE = Path(__file__).with_name("probe")


@pytest.mark.parametrize(
    "kind", ["postgres", *(pytest.param(one, marks=LONG) for one in ("mariadb", "mysql", "sqlite"))]
)
def test_the_cases_pass(project, kind):
    pytest.importorskip("pytest_django")
    billing = project(kind, PYTEST_DISABLE_PLUGIN_AUTOLOAD=1, PYTHONPATH=PROBE)
    plugins = ["-p", "otpy.testing.plugin", "-p", "pytest_django.plugin", "-p", "no:cacheprovider"]
    options = ["-c", "pytest.ini", "--ds", "probe_settings", "--noconftest", "--tb=short"]
    output = billing.run("-m", "pytest", "-q", *plugins, *options, PROBE / "probe_cases.py")
    assert "warning" not in output, output
