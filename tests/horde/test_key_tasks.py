"""A stored key whose asyncio tasks reply, set its alarm or delete it between its callbacks."""

import asyncio

import pytest

from otpy import MaybeHandled, NoReply, aio, gen_server, horde, process
from tests.horde.carts import Store
from tests.horde.key_shop import A
from tests.horde.key_shop import shop as shop
from tests.horde.stored_shop import URL, Basket, sql, stored
from tests.horde.stored_shop import batches as batches

pytestmark = pytest.mark.usefixtures("batches")


class Errands(Basket):
    async def handle_call(self, request, from_, items):
        if type(request) is not tuple:
            return super().handle_call(request, from_, items)
        self.task = asyncio.create_task(self.run_errand(*request, from_, items))
        return NoReply()

    async def run_errand(self, errand, from_, items):
        await asyncio.sleep(1)
        if errand == "alarm":
            horde.set_alarm(3600)
        elif errand == "delete":
            await aio.horde.delete("carts", (Errands, self.key))
        elif errand == "crash":
            gen_server.cast(process.self_pid(), "crash")
            gen_server.reply(from_, "done")
        else:
            items.append(errand)
            gen_server.reply(from_, "done")

    def handle_alarm(self, items):
        pass


def test_the_reply_of_a_task_leaves_after_a_save_without_a_further_message(shop):
    s = shop(Errands, store=URL)
    assert s.call(A, ("tea",)) == "done"
    assert stored(s) == {"ann": ["tea"]}


@pytest.mark.parametrize("interval", [None, 0.2])
@pytest.mark.parametrize(("errand", "rows"), [("alarm", [(1,)]), ("delete", [])])
def test_an_alarm_or_a_delete_of_a_task_reaches_the_table(shop, interval, errand, rows):
    s = shop(Errands, store=URL, save_interval=interval)
    s.call(A, 1)
    s.begin(A, (errand,))
    s.sim.let_pass(2.0)
    assert sql(s, "SELECT alarm IS NOT NULL FROM otpy_keys WHERE horde = 'carts'") == rows


def test_a_task_does_not_confirm_a_change_that_misses_the_last_save(shop):
    s = shop(Errands, store=URL)
    s.call(A, 1)
    Store.is_away = True
    errand = s.begin(A, ("tea",))
    s.sim.let_pass(0.1)
    s.begin(A, 2)
    s.sim.let_pass(0.1)
    s.sim.call(A, process.spawn, lambda: horde.stop("carts", (Errands, "ann")))
    s.sim.let_pass(1.5)
    Store.is_away = False
    assert s.call(A, "items") == [1, 2]
    assert isinstance(s.outcome(errand), MaybeHandled)


def test_a_task_does_not_confirm_a_message_whose_handler_has_crashed(shop):
    with pytest.raises(MaybeHandled):
        shop(Errands, store=URL).call(A, ("crash",))
