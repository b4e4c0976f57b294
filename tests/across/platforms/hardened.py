"""Each way to start a node, as a real program that prints what has become of its node."""

from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON

OTPY = [PYTHON, "-m", "otpy"]
RUN = [*OTPY, "run", "jobs:children"]
JOBS = """
from otpy import GenServer, Ok, node

class Job(GenServer):
    def init(self, arg):
        print(f"the job runs on a {'distributed' if node.alive() else 'local'} node", flush=True)
        return Ok(None)

children = [Job]
"""
FILES = {
    "jobs.py": JOBS,
    "with_asgi.py": """
from starlette.applications import Starlette
from jobs import children
from otpy import asgi

app = Starlette(lifespan=asgi.lifespan(children, node="web"))
""",
    "with_wsgi.py": """
from jobs import children
from otpy import wsgi

app = wsgi.Lifespan(lambda environ, start_response: [], children)
""",
    "with_django.py": """
from django.conf import settings
from django.core.wsgi import get_wsgi_application

settings.configure(INSTALLED_APPS=["otpy.django"], OTPY={"CHILDREN": "jobs.children"})
app = get_wsgi_application()
""",
    "script.py": """
import sys
from jobs import children
from otpy import node, start_node, supervisor

if sys.argv[1] == "start_node":
    with start_node("script@127.0.0.1") as started, started.attached():
        supervisor.start_link(children)
else:
    if sys.argv[1] == "node.start":
        node.start("script@127.0.0.1")
    supervisor.start_link(children)
""",
}
GUNICORN = [PYTHON, "-m", "gunicorn", "--bind", "127.0.0.1:0"]
WAYS = {
    "lead": [*OTPY, "lead", "job", "--", "echo", "the job runs"],
    "run": RUN,
    "no-cluster": ["env", "OTPY_CLUSTER=none", *RUN],
    "static": [*RUN, "--name", "a@127.0.0.1", "--discovery", "static:a@127.0.0.1:1"],
    "asgi": [PYTHON, "-m", "uvicorn", "with_asgi:app", "--port", "0"],
    "wsgi": [*GUNICORN, "with_wsgi:app"],
    "django": [*GUNICORN, "with_django:app"],
    **{way: [PYTHON, "script.py", way] for way in ("start_node", "node.start", "first-use")},
    "ls": [*OTPY, "ls"],
}


def service_in(folder):
    """Write the programs, and return the environment of a service whose files are all there.

    Unlike ``TMPDIR``, ``TMP`` does not keep a node from looking into ``/run/user``.
    """
    for name, text in FILES.items():
        (folder / name).write_text(text)
    return {
        "PATH": "/usr/sbin:/usr/bin:/sbin:/bin",
        "PYTHONPATH": f"{ROOT}:{folder}",
        "HOME": str(folder),
        "TMP": str(folder),
        "OTPY_ELECTION": f"sqlite:///{folder}/elections.db",
    }
