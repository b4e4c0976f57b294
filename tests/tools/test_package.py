"""What an index of packages shows of otpy."""

import email
import shutil
import subprocess
import sys
import zipfile
from importlib.metadata import version

import pytest

from tests.helpers.paths import ROOT


def metadata(directory, remote):
    """Build the package in a repository with this remote; return the wheel's metadata."""
    source = directory / "source"
    for name in ("pyproject.toml", "README.md", "LICENSE", ".ci/package_urls.py"):
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, source / name)
    (source / "otpy").mkdir()
    (source / "otpy/__init__.py").write_text('__version__ = "1.2.3"\n')
    subprocess.run(["git", "init", "-q", source], check=True)
    if remote:
        subprocess.run(["git", "-C", source, "remote", "add", "origin", remote], check=True)
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", directory]
    subprocess.run(build, cwd=source, check=True, capture_output=True, timeout=60)
    (wheel,) = directory.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith("/METADATA"))
        return email.message_from_bytes(archive.read(name))


@pytest.mark.parametrize(
    "remote",
    [
        "https://git.example.org/team/otpy",
        "https://user:secret@git.example.org/team/otpy.git",
        "git@git.example.org:team/otpy.git",
        "ssh://git@git.example.org:2222/team/otpy.git/",
    ],
)
def test_the_package_names_the_repository_that_it_was_built_from(tmp_path, remote):
    urls = dict(url.split(", ") for url in metadata(tmp_path, remote).get_all("Project-URL"))
    assert urls == {
        "Source": "https://git.example.org/team/otpy",
        "Documentation": "https://git.example.org/team/otpy/tree/HEAD/docs",
        "Issues": "https://git.example.org/team/otpy/issues",
        "Changelog": "https://git.example.org/team/otpy/blob/HEAD/CHANGELOG.md",
    }


@pytest.mark.parametrize("remote", ["", "/srv/git/otpy.git", "../otpy", "file:///srv/otpy.git"])
def test_a_package_from_a_local_repository_names_no_address(tmp_path, remote):
    made = metadata(tmp_path, remote)
    assert made.get_all("Project-URL") is None
    assert "](docs/" not in made.get_payload()  # such a link would lead nowhere


def test_the_package_takes_its_version_from_the_code(tmp_path):
    assert metadata(tmp_path, "")["Version"] == "1.2.3"


@pytest.mark.parametrize("module", ["otpy.tools.cli", "otpy"])
def test_the_command_names_its_version(module):
    told = subprocess.run(
        [sys.executable, "-m", module, "--version"], capture_output=True, text=True, check=True
    ).stdout
    assert told == f"otpy {version('otpy-actors')}\n"
