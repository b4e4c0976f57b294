"""CI runs what the README promises."""

from tests.helpers.paths import ROOT


def test_ci_runs_the_test_command_of_the_readme():
    lines = (ROOT / "README.md").read_text().splitlines()
    (command,) = (line for line in lines if line.endswith(".venv/bin/tox"))
    script = (ROOT / ".ci/run").read_text()
    assert f"\nreadme_command() {{\n    {command}\n}}\n" in script
    assert '\nstep "the README\'s command" readme_command\n' in script
