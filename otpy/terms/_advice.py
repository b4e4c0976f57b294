"""Advice for the core's error messages that mentions higher layers, such as hordes or Django."""

NO_CLUSTER = (
    'For the workers of a web server use asgi.lifespan(..., node="web"), and a server that runs '
    "the lifespan, which Daphne does not. In a command of Django run this in "
    "'with otpy.django.connected():'; elsewhere in 'with node.attached():', after "
    'node = start_node("NAME@HOST")'
)
NO_THREADS = (
    "Use real threads (gunicorn --threads), or run the children with `otpy run` (in Django set "
    '"IN_WORKERS": False and use `manage.py otpy run`). The functions of cron work here; outside '
    "Django give them ledger="
)
NO_ASYNCIO = (
    "no running event loop: otpy.aio works only in asyncio. Under trio, or anyio on trio, call the "
    "plain function in a thread, as in: "
    "await trio.to_thread.run_sync(gen_server.call, server, request)"
)
ENDED_WITH_BLOCK = "Keep the block open, or use wsgi.Lifespan in a web worker"
# Python's errors for ``signal.signal`` and ``loop.add_signal_handler`` contain these words.
NOT_MAIN_THREAD = "only works in main thread"
OWN_MAIN_THREAD = (
    "Only a main thread can install a signal handler. A Task, a plain GenServer or a cron job has "
    "a main thread of its own with isolated=True, but async def does not run there: call "
    "asyncio.run from a plain function. A Leader or any other process can start such a Task"
)

# Optional callbacks that higher layers, such as hordes, look for. No base class defines them.
OPTIONAL_CALLBACKS = ("hand_off", "handle_alarm", "load_state", "save_state")
