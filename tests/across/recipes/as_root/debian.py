"""The file system of the host: Debian 13 with systemd, podman, PostgreSQL and otpy's wheel."""

import shutil
from pathlib import Path

from tests.across.recipes.as_root.sandbox import skip_if_refused
from tests.across.recipes.manual import BUILD_WHEEL
from tests.helpers import needs, programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON

HERE = Path(__file__).parent
BUILD_TIMEOUT = 900  # seconds
PYTHON_VERSION = "3.15"  # from conda-forge, because Debian 13 has only 3.13
ADDRESS = "10.9.0.1"  # in the host's own network namespace, which no cable leaves
PROJECT = "/srv/shop"  # a user's project, with the wheel in it
UNPLUGGED = "/etc/unplugged"  # if this file exists, the host boots without its network

# These units would try to change the machine's kernel, or need a console.
MASKED = """
    systemd-sysctl.service systemd-binfmt.service systemd-modules-load.service
    systemd-random-seed.service systemd-pstore.service systemd-remount-fs.service
    systemd-firstboot.service systemd-hwdb-update.service systemd-journald-audit.socket
    proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount dev-hugepages.mount
    sys-fs-fuse-connections.mount sys-kernel-config.mount sys-kernel-debug.mount
    sys-kernel-tracing.mount getty.target console-getty.service timers.target
"""
FILES = {
    "etc/hostname": "vm\n",
    "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 vm\n",
    "etc/resolv.conf": f"nameserver {ADDRESS}\n",  # none listens, but podman would ask a public one
    "etc/systemd/journald.conf.d/own.conf": "[Journal]\nReadKMsg=no\nAudit=\nRateLimitBurst=0\n",
    "etc/systemd/network/eth0.netdev": "[NetDev]\nName=eth0\nKind=veth\n[Peer]\nName=switch\n",
    "etc/systemd/network/eth0.network": (
        f"[Match]\nName=eth0\n[Network]\nAddress={ADDRESS}/24\nGateway=10.9.0.254\n"
        "LinkLocalAddressing=no\n"
    ),
    "etc/systemd/system/cable.service": (
        f"[Service]\nExecCondition=test ! -e {UNPLUGGED}\nExecStart=ip link set switch up\n"
        "Restart=on-failure\nRestartSec=1\n[Unit]\nAfter=systemd-networkd.service\n"
        "StartLimitIntervalSec=0\n[Install]\nWantedBy=multi-user.target\n"
    ),
}


def build(sandbox):
    """Build the file system, and return its path."""
    needs.program("debootstrap")
    needs.program("micromamba")
    folder, root = sandbox.folder, sandbox.folder / "root"
    device = ["sh", "-c", 'mknod "$0" c 1 3 && echo > "$0"', folder / "null"]
    skip_if_refused("a file system with devices", device)
    download_python(folder)
    download_packages(folder)
    apart = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--fork", "--mount-proc"]
    command = sandbox.inside("build", *apart, "bash", HERE / "build.sh")
    programs.run(command, cwd=folder, timeout=BUILD_TIMEOUT, umask=0o022)
    for name, text in FILES.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)
    systemctl = [*apart, "chroot", root, "systemctl"]
    programs.run([*systemctl, "mask", *MASKED.split()])
    programs.run([*systemctl, "enable", "systemd-networkd", "cable"])
    project = root / PROJECT.lstrip("/")
    shutil.copytree(HERE / "app", project, ignore=shutil.ignore_patterns("__pycache__"))
    (project / "requirements.txt").touch()
    shutil.move(folder / "wheels", project)
    return root


def download_python(folder):
    """Get the host's Python, which works once it has been copied to ``/opt/python``."""
    options = ["--prefix", folder / "python", "--relocate-prefix", "/opt/python", "--copy"]
    packages = ["-c", "conda-forge", f"python={PYTHON_VERSION}", "pip"]
    programs.run(["micromamba", "create", "-qy", *options, *packages], timeout=BUILD_TIMEOUT)


def download_packages(folder):
    """Build otpy's wheel as the manual says, and get what it needs for the host's Python."""
    programs.run([PYTHON, "-m", "venv", folder / "tools"])  # the tests' own may have no pip
    pip = folder / "tools/bin/pip"
    _, *words = (ROOT if word == "/path/to/otpy" else word for word in BUILD_WHEEL.split())
    programs.run([pip, *words], cwd=folder, timeout=BUILD_TIMEOUT)
    (wheel,) = folder.glob("wheels/*.whl")
    wanted = [f"{wheel}[postgres]", "psycopg[binary]", "fastapi", "uvicorn"]
    options = ["--python-version", PYTHON_VERSION, "--only-binary=:all:", "--dest", "packages"]
    programs.run([pip, "download", *options, *wanted], cwd=folder, timeout=BUILD_TIMEOUT)
    (folder / "packages" / wheel.name).unlink()  # otpy is on no package index
