"""A child has the present surroundings of its program."""

import os
import subprocess
import sys

import pytest

from otpy import pool
from otpy._system.kernel import granted_cpus
from otpy.peer._surroundings import BLAS
from tests.peer.servers import Server, ask

CHANGES = """
import os, resource, time
from otpy import GenServer, Reply, gen_server
from otpy.testing import eventually
import release

def look():
    os.umask(umask := os.umask(0))
    files, cores = resource.getrlimit(resource.RLIMIT_NOFILE), os.sched_getaffinity(0)
    ids = os.getgid(), os.getgroups()
    return umask, time.localtime(0).tm_hour, os.nice(0), files, cores, ids, release.NAME

class Looker(GenServer, isolated=True):
    def handle_call(self, function, from_, state):
        return Reply(function())

def check():
    pid = gen_server.start(Looker, None)
    assert gen_server.call(pid, look, 60) == look()
    return pid

if __name__ == "__main__":
    os.replace("next", "current")
    first = check()
    os.umask(0o027)
    os.environ["TZ"] = "EAST-9"
    time.tzset()
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    gen_server.stop(check())
    os.nice(1)
    resource.setrlimit(resource.RLIMIT_NOFILE, (200, 300))
    if os.getuid() == 0:
        os.setgid(65534)
    check()
    old = gen_server.call(first, os.getppid, 60)
    gen_server.stop(first)
    eventually(lambda: not os.path.exists(f"/proc/{old}"), timeout=60)
"""
SETTINGS = """
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "real"}}
DATABASES["default"]["TEST"] = {"NAME": "test"}
"""
DJANGO = """
import threading, django
from django.conf import settings
from django.core import mail
from django.db import connection
from django.test import utils
from otpy import task

def look():
    return connection.settings_dict["NAME"], mail.outbox, settings.SHOP, settings.RATE

if __name__ == "__main__":
    django.setup()
    utils.setup_test_environment()
    utils.setup_databases(verbosity=0, interactive=False)
    with utils.override_settings(SHOP=1, RATE=1, LOCK=threading.Lock()):
        with utils.override_settings(RATE=2):
            assert task.await_(task.async_(look, isolated=True), 60) == ("test", [], 1, 2)
"""


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def run(folder, source, **variables):
    command, env = [sys.executable, "-c", source], os.environ | variables
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.linux
def test_a_child_has_the_present_settings_and_the_release_of_its_parent(tmp_path):
    write(tmp_path, {"old/release.py": "NAME = 'old'", "new/release.py": "NAME = 'new'"})
    (tmp_path / "current").symlink_to("old")
    (tmp_path / "next").symlink_to("new")
    path = [str(tmp_path / "current"), os.getenv("PYTHONPATH")]
    run(tmp_path, CHANGES, PYTHONPATH=os.pathsep.join(filter(None, path)))


def test_a_child_of_a_django_test_has_its_database_mailbox_and_settings(tmp_path):
    pytest.importorskip("django")
    write(tmp_path, {"settings.py": SETTINGS})
    assert "LOCK cannot be sent" in run(tmp_path, DJANGO, DJANGO_SETTINGS_MODULE="settings")


def test_a_module_that_calls_settings_configure_gets_those_of_the_test(tmp_path, monkeypatch):
    pytest.importorskip("django")
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    configure = "from django.conf import settings; settings.configure(DATABASES=DATABASES)"
    assert "DATABASES" not in run(tmp_path, SETTINGS + configure + DJANGO)


@pytest.mark.linux
@pytest.mark.parametrize(
    ("groups", "files", "count"),
    [
        ("0::/", {"cpu.max": "max 100000"}, 8),
        ("0::/pod/app", {"pod/cpu.max": "150000 100000", "pod/app/cpu.max": "400000 100000"}, 2),
        ("2:cpu,cpuacct:/host", {"cpu/cpu.cfs_quota_us": "50", "cpu/cpu.cfs_period_us": "100"}, 1),
        ("2:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100"}, 8),
    ],
)
def test_the_smallest_quota_limits_the_cores(tmp_path, monkeypatch, groups, files, count):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(8))
    monkeypatch.delenv("PYTHON_CPU_COUNT", raising=False)
    write(tmp_path, {"proc/self/cgroup": groups})
    write(tmp_path / "sys/fs/cgroup", files)
    assert granted_cpus(str(tmp_path)) == count


def test_workers_share_the_cores_unless_the_user_has_chosen(forks, monkeypatch):
    for name in BLAS:
        monkeypatch.delenv(name.decode(), raising=False)
    monkeypatch.setenv("PYTHON_CPU_COUNT", "7")
    assert ask(pool.start_link(Server, size=2), os.getenv, "OPENBLAS_NUM_THREADS") == "3"
    monkeypatch.setenv("OMP_NUM_THREADS", "5")
    assert ask(pool.start_link(Server, size=1), os.getenv, "OPENBLAS_NUM_THREADS") is None


STREAMS = """
from otpy import ProcessExit, task
try:
    list(task.async_stream(["seven"], int, timeout=60))
except ProcessExit:
    assert [done.value for done in task.async_stream(["7"], int, timeout=60)] == [7]
"""


def test_a_failed_stream_raises_once_in_the_main_thread(tmp_path):
    assert "ValueError" in run(tmp_path, STREAMS)
