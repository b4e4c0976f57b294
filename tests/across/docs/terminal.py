"""The commands that a reader of the manual types."""

import json
import re
from subprocess import STDOUT
from urllib.request import Request, urlopen

from otpy.testing import eventually
from tests.across.docs.output import shows
from tests.helpers import programs
from tests.helpers.programs import PYTHON, TIMEOUT
from tests.helpers.terminal import Terminal
from tests.tools.running import RUN

# Most programs of the manual import these modules.
PRELOAD = (*RUN, "otpy.cron", "otpy.election", "otpy.horde.dynamic_supervisor", "psycopg")
# The warnings about plain workers. A reader who follows the manual must never see one of them.
MISTAKES = re.compile(
    r".*(has backoff=, but|has stopped .*, dropping \d+ unhandled cast|which it created with "
    r"asyncio|with start_link, has returned|callback_mode as a method).*"
)


def assert_no_mistake(log):
    assert not (found := MISTAKES.search(log or "")), found[0]


class OtpyRun(Terminal):
    """One ``otpy run``. If ``name`` is None, the node chooses its own."""

    def __init__(self, folder, target, name, env, preload=PRELOAD):
        command = [PYTHON, "-m", "otpy.tools.cli", "run", target]
        if name is not None:
            command += ["--name", name]
        super().__init__(command, preload=preload, cwd=folder, env=env, stderr=STDOUT)

    def shows(self, name):
        """Wait until the log has the block of output with this name."""
        eventually(lambda: shows(name, self.text), TIMEOUT)

    def close(self):
        super().close()
        assert_no_mistake(self.text)


def uvicorn(app, env):
    """Serve an application from the home directory, and return the server's terminal."""
    command = [PYTHON, "-m", "uvicorn", app, "--port", "0"]
    return Terminal(command, preload=PRELOAD, cwd=env["HOME"], env=env)


def address_of(server):
    """Wait until uvicorn or gunicorn listens, and return its URL."""
    return server.satisfies(re.compile(r"(?:running on|Listening at:) (http://\S+)").search)[1]


def request(server, path, **body):
    """Get a path from a web server, or post ``body`` to it; return the JSON of the response."""
    data = json.dumps(body).encode() if body else None
    asked = Request(address_of(server) + path, data, {"Content-Type": "application/json"})
    with urlopen(asked, timeout=TIMEOUT) as response:
        return json.load(response)


def run_python(*words, env, preload=PRELOAD, **options):
    """Run Python in the home directory. For the options, see ``programs.run``."""
    done = programs.run([PYTHON, *words], preload=preload, cwd=env["HOME"], env=env, **options)
    assert_no_mistake(done.stderr)
    return done


def run_pytest(*words, env, code=0):
    """Return the output of pytest with only otpy's plugin, because the others are slow to load."""
    env = env | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    words = ("-m", "pytest", "-p", "otpy.testing.plugin", *words)
    return run_python(*words, env=env, preload=None, code=code, timeout=2 * TIMEOUT).stdout
