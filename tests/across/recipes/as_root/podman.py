"""The manual's image and Compose file under podman. No image is pulled."""

import re

import yaml

from tests.across.recipes.as_root.debian import PROJECT, PYTHON_VERSION
from tests.across.recipes.as_root.sandbox import skip_if_refused
from tests.across.recipes.manual import COMPOSE, DOCKERFILE, DOCKERIGNORE
from tests.helpers.waiting import until

COOKIE = "a-cookie-for-these-tests-only"
PASSWORD = "a-password-for-these-tests-only"
IMAGE = "localhost/shop_worker"  # the name that Compose gives to what it builds
BUILD_TIMEOUT = 600  # seconds
# The host's cgroup has no controllers, and its containers ask for no higher limits than it has.
SETTINGS = """
[containers]
cgroups = "disabled"
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"

[engine]
cgroup_manager = "cgroupfs"
pull_policy = "never"
"""


def set_up(host):
    """Import the stand-ins for the two base images, and build the manual's image."""
    files, processes = host.run("ulimit -Hn; ulimit -Hu").replace("unlimited", "-1").split()
    settings = SETTINGS.format(files=files, processes=processes)
    host.write("/etc/containers/containers.conf", settings)
    skip_if_refused("podman's storage", host.command("podman info"))

    python = re.match(r"FROM (\S+)", DOCKERFILE)[1]
    postgres = yaml.safe_load(COMPOSE)["services"]["db"]["image"]
    assert python == f"python:{PYTHON_VERSION}-slim"
    assert postgres == f"postgres:{host.run('ls /usr/lib/postgresql')}"
    common = (
        "podman import --quiet --change ENV=PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/python/bin"
    )
    entry = """--change 'CMD=["postgres.sh"]' --change STOPSIGNAL=SIGINT"""
    host.run(f"{common} /images/python.tar docker.io/library/{python}")
    host.run(f"{common} {entry} /images/postgres.tar docker.io/library/{postgres}")
    skip_if_refused("containers", host.command(f"podman run --rm {python} true"))

    project = {
        "Dockerfile": DOCKERFILE,
        ".dockerignore": DOCKERIGNORE,
        "compose.yaml": COMPOSE,
        ".env": f"DB_PASSWORD={PASSWORD}\nOTPY_COOKIE={COOKIE}\n",
    }
    for name, text in project.items():
        host.write(f"{PROJECT}/{name}", text)
    compose(host, "build")


def compose(host, words):
    return host.run(f"cd {PROJECT}; podman-compose --in-pod=false {words}", timeout=BUILD_TIMEOUT)


class Container:
    def __init__(self, host, name):
        self.host, self.name = host, name

    def show(self, template):
        return self.host.run(f"podman inspect {self.name} --format '{template}'")

    @property
    def ip(self):
        """The address, which changes at each start."""
        return self.show("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")

    @property
    def address(self):
        return f"{self.ip}:8000"

    def get(self, path):
        return self.host.get(self.address, path)

    def is_ready(self):
        return bool(ip := self.ip) and self.host.get(f"{ip}:8080", "readyz") == "ok"

    def becomes_ready(self):
        until(self.is_ready)
        return self

    def log(self):
        return self.host.run(f"podman logs {self.name} 2>&1 >/dev/null")

    def printed(self):
        return self.host.run(f"podman logs {self.name}").splitlines()

    def execute(self, command):
        return self.host.run(f"podman exec {self.name} {command}")

    def stop(self):
        """Stop the container as a deploy would, and return its exit code."""
        self.host.run(f"podman stop {self.name}")
        return int(self.show("{{.State.ExitCode}}"))

    def kill(self):
        """Kill its first process from outside, as the kernel does if memory runs out."""
        self.host.run(f"kill -9 {self.show('{{.State.Pid}}')}")
