"""Saved tasks, requests and watches: what must check, and the mistakes that checkers must find."""

from datetime import timedelta
from functools import partial
from typing import assert_type

from tenacity import retry_if_exception_type, stop_after_attempt, wait_fixed

from otpy import GenServer, aio, gen_server, horde, pubsub


@horde.task_options(wait=wait_fixed(1), stop=stop_after_attempt(3), retry=retry_if_exception_type())
def charge(cents: int) -> str:
    return horde.task_id()


async def ask(question: str) -> str:
    return question


class Order(GenServer[list[str]]):
    @gen_server.request
    def paid(self, notes: list[str], receipt: str) -> int:
        return 1

    @gen_server.request
    def counted(self, notes: list[str], count: int) -> None: ...

    @gen_server.request
    async def failed(self, notes: list[str], error: Exception) -> None: ...

    @gen_server.request
    def refund(self, notes: list[str], cents: int, error: Exception) -> None: ...

    @gen_server.request
    def expire(self, notes: list[str]) -> None: ...

    @gen_server.request
    def place(self, notes: list[str]) -> None:
        assert_type(horde.start_task(charge, 1, then=Order.paid, on_error=Order.failed), str)
        horde.start_task(ask, "why", then=Order.paid, after=timedelta(1))
        horde.start_task(charge, 1, then=Order.expire, on_error=partial(Order.refund, 1))
        horde.start_task(partial(charge, cents=1), then=Order.paid)
        horde.cancel_task(horde.start_task(Order.expire(), after=60))
        horde.tell("shop", (Order, 1), Order.paid(""), then=Order.counted, on_error=Order.failed)
        horde.tell("shop", (Order, 1), "plain", then=Order.paid)
        horde.after_save(pubsub.broadcast, "news", "orders", notes)

        horde.start_task(charge, "1")  # wrong
        horde.start_task(charge)  # wrong
        horde.start_task(charge(1))  # wrong
        horde.start_task(charge, 1, then=Order.counted)  # wrong
        horde.start_task(ask, "why", then=Order.counted)  # wrong
        horde.start_task(charge, 1, then=print)  # wrong
        horde.start_task(charge, 1, on_error=Order.paid)  # wrong
        horde.tell("shop", (Order, 1), Order.paid(""), then=Order.paid)  # wrong
        horde.after_save(charge, "1")  # wrong


async def view(header: str | None) -> None:
    assert_type(horde.call("shop", (Order, 1), Order.paid(""), request_id=header), int)
    assert_type(await aio.horde.call("shop", (Order, 1), Order.paid(""), request_id=7), int)
    horde.task_options(stop=3)  # wrong


class Upload(GenServer[list[str]]):
    @gen_server.request(read_only=True)
    def progress(self, parts: list[str]) -> int:
        return len(parts)

    @gen_server.request(read_only=True)
    async def parts(self, parts: list[str]) -> list[str]:
        return parts


async def watching() -> None:
    for count in horde.watch("shop", (Upload, 1), Upload.progress(), timedelta(seconds=1)):
        assert_type(count, int)
        charge(str(count) + count)  # wrong
    async for parts in aio.horde.watch("shop", (Upload, 1), Upload.parts(), timeout=25):
        assert_type(parts, list[str])
        charge(parts)  # wrong
    horde.watch("shop", (Upload, 1), Upload.progress)  # wrong
    aio.horde.watch("shop", (Upload, 1), ("progress",))  # wrong
