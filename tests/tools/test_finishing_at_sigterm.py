"""SIGTERM does not cut a callback in half that waits for another server."""

import signal

CARTS = """
from otpy import GenServer, NoReply, Ok, aio, gen_server, process, task
from otpy._runtime._current import current
from otpy.testing import eventually
from shop import tell

def answer_during_shutdown(from_):
    cart = current().node.procs[from_.pid]
    tell("taken for", cart.kind)
    eventually(lambda: cart.ending.is_awaited, timeout=30)
    gen_server.reply(from_, cart.kind)

class Stock(GenServer, name="stock"):
    def handle_call(self, item, from_, state):
        task.start_link(answer_during_shutdown, from_)
        return NoReply()

class Cart(GenServer):
    def init(self, arg):
        gen_server.cast(process.self_pid(), "lamp")
        return Ok(None)
    def handle_cast(self, item, state):
        tell("in the cart of", gen_server.call("stock", item, 30))

class GreenCart(Cart, green=True):
    pass

class AsyncCart(Cart):
    async def handle_cast(self, item, state):
        tell("in the cart of", await aio.call("stock", item, 30))

children = [Stock, Cart, GreenCart, AsyncCart]
"""
KINDS = ("thread", "green", "async")


def test_every_lamp_that_was_taken_reaches_its_cart(run, tmp_path):
    (tmp_path / "carts.py").write_text(CARTS)
    program = run("carts:children")
    program.until(" runs carts:", *(f"taken for {kind}" for kind in KINDS))
    assert program.end(signal.SIGTERM) == 0, program.text
    assert all(f"in the cart of {kind}" in program.text for kind in KINDS), program.text
