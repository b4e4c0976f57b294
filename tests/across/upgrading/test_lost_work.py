"""The steps for work and settings that 0.9 has dropped."""

import pytest

from tests.across.upgrading.steps import step


@step("unused-stream", error=("TypeError", "only builds an iterator"))
def test_a_stream_of_tasks_must_be_used(release):
    program = "from otpy import task\n{}(task.async_stream(['has run'], print))"
    assert "has run" not in release.breaks(program.format("")).replace("['has run']", "")
    release.runs(program.format("list"), "has run")


@step("separate-process", error="has used otpy as a separate process")
def test_a_wrapped_async_init_cannot_link(release):
    program = """
        from functools import wraps
        from otpy import GenServer, Ok, aio, gen_server

        def logged(method):
            return wraps(method)(lambda *args: method(*args))

        class Server(GenServer):
            {}
            async def init(self, arg):
                return Ok(await aio.supervisor.start_link([]))

        gen_server.start(Server, None)
    """
    release.breaks(program.format("@logged"))
    release.runs(program.format(""))


@step("misspelt-queue", error=("BadArgument", "which no job uses"))
def test_the_limit_of_a_queue_needs_its_exact_name(release):
    program = """
        from otpy import Cron, supervisor

        def report():
            pass

        crontab = [("0 9 * * *", report, dict(queue="reports"))]
        supervisor.start_link([(Cron, dict(crontab=crontab, queues=dict({}=2)))])
    """
    release.breaks(program.format("report"))
    release.runs(program.format("reports"))


@step("skipped-layers", error=("BadArgument", "was set to an inner layer"))
def test_a_middleware_is_added_before_an_inner_layer_is_assigned(release):
    program = """
        from otpy import asgi

        class Middleware:
            def __init__(self, app):
                self.app = app

            async def __call__(self, scope, receive, send):
                await self.app(scope, receive, send)

        def check_host(inner):
            return lambda *request: inner(*request)

        api = Middleware(None)
        app = asgi.Lifespan(Middleware(check_host(api)), [])
        {}
        {}
    """
    lines = ["app.app = api", "app.app = Middleware(app.app)"]
    release.breaks(program.format(*lines))
    release.runs(program.format(*reversed(lines)))


POOL = """
from otpy import GenServer, gen_server, pool, process
from otpy.testing import Simulation

handled = []

class Mailer(GenServer):
    def handle_cast(self, mail, state):
        process.sleep(0.001)
        handled.append(mail)

def main():
    pool.start_link(Mailer, size=1, name="mail", {options})
    for mail in range({casts}):
        gen_server.cast("mail", mail)
    process.sleep({pause})
    pool.stop("mail")

Simulation(1).run(main)
print(f"handled: {{len(handled)}}.")
"""


@step("pool-stop")
def test_the_stop_of_a_pool_handles_the_waiting_casts(release):
    said = release.runs(POOL.format(options="", casts=5, pause=0))
    assert ("handled: 5." in said) != release.is_old


@step("pool-casts")
def test_a_pool_drops_casts_only_beyond_a_limit_of_yours(release):
    unlimited = POOL.format(options="", casts=1010, pause=60)
    release.runs(unlimited, "handled: 1001." if release.is_old else "handled: 1010.")
    release.runs(POOL.format(options="max_waiting=1000", casts=1010, pause=60), "handled: 1001.")


@step("first-state-saved")
def test_a_read_saves_a_first_state_that_would_differ_the_next_time(release):
    program = """
        import uuid
        from otpy import GenServer, Ok, gen_server, horde, supervisor

        class Cart(GenServer):
            def init(self, key):
                return Ok(dict(token={token}))

            @gen_server.request
            def token(self, state):
                return state["token"]

        supervisor.start_link([horde.child_spec(name="shop", store="sqlite:///{file}")])
        horde.call("shop", (Cart, "ann"), Cart.token(), 60)
        print("rows:", len([*horde.stored_states("shop", Cart)]))
    """
    rows = "rows: 0" if release.is_old else "rows: 1"
    release.runs(program.format(token="uuid.uuid4().hex", file="random.db"), rows)
    release.runs(program.format(token=None, file="fixed.db"), "rows: 0")


@step("actor-name", error="that process has the name")
def test_a_name_in_the_keywords_of_an_actor_names_its_process(release):
    program = """
        import pykka
        from otpy import pykka_child, supervisor

        class Printer(pykka.ThreadingActor):
            def __init__(self, {}**options):
                super().__init__()

        for _ in range(2):
            supervisor.start_link([pykka_child(Printer, name="office")])
    """
    release.breaks(program.format(""))
    release.runs(program.format("name, "))


@step("several-nodes", error=("BadArgument", "finds several nodes"))
def test_a_collector_needs_its_node_among_several(release):
    pytest.importorskip("prometheus_client")
    program = """
        from otpy import Node, metrics

        with Node().start() as node, Node().start():
            print("families:", len([*metrics.collector({}).collect()]) > 0)
    """
    release.breaks(program.format(""))
    release.runs(program.format("node"), "families: True")
