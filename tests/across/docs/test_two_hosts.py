"""The tutorial's last page sells three lamps through a deploy, and no fourth."""

import re
from contextlib import ExitStack

from tests.across.docs.output import shows
from tests.across.docs.terminal import OtpyRun, run_python
from tests.helpers.paths import DOCS
from tests.helpers.programs import COOKIE, own_home
from tests.helpers.waiting import until

PAGES = ("tutorial/7-durable.md", "tutorial/8-deploy.md", "starting-a-node.md")
TEXT = "".join((DOCS / page).read_text() for page in PAGES)
FILES = dict(re.findall(r"```python[ \w]*\n# (\w+\.py)\n(.*?)```", TEXT, re.DOTALL))
TARGET = re.search(r"^otpy run (\S+)$", TEXT, re.MULTILINE)[1]
LOOPBACK = "127.0.0.1"


class Host:
    """A copy of the pages' files, with its own home. Its nodes listen only on loopback."""

    def __init__(self, folder, url, cleanup):
        self.folder = folder
        self.cleanup = cleanup
        folder.mkdir()
        for name, code in FILES.items():
            (folder / name).write_text(code.replace("cluster=", f"host={LOOPBACK!r}, cluster="))
        self.env = own_home(
            folder, DATABASE_URL=url, OTPY_CLUSTER=url, OTPY_HOST=LOOPBACK, OTPY_SHUTDOWN=60
        )
        self.env["OTPY_COOKIE"] = COOKIE

    def start(self):
        self.terminal = OtpyRun(self.folder, TARGET, None, self.env)
        self.cleanup.enter_context(self.terminal)
        self.terminal.prints(f"runs {TARGET}")

    def stop(self):
        self.terminal.ctrl_c().ends()

    def python(self, *words):
        return run_python(*words, env=self.env).stdout.strip()


def test_two_hosts_sell_no_fourth_lamp_through_a_deploy(tmp_path, postgres_url):
    with ExitStack() as cleanup:
        first = Host(tmp_path / "first", postgres_url, cleanup)
        second = Host(tmp_path / "second", postgres_url, cleanup)
        first.start()
        second.start()
        assert first.python("peers.py").count("store-") == 2
        until(lambda: shows("ls-two-hosts", first.python("-m", "otpy", "ls")))
        shows("order", first.python("order.py", "ann"))
        first.stop()
        first.terminal.shows("hand-over")
        shows("order-again", first.python("order.py", "ann"))
        first.start()
        second.stop()
        second.start()
        assert second.python("order.py", "bob") == "['lamp']"
        assert [host.python("order.py", "bob") for host in (first, second)] == ["sold out"] * 2


def test_the_same_code_runs_on_one_machine_with_sqlite(tmp_path):
    with ExitStack() as cleanup:
        laptop = Host(tmp_path / "laptop", "sqlite:///store.db", cleanup)
        laptop.start()
        assert laptop.python("order.py", "ann") == "['lamp']"
