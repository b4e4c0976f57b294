"""The application ``shop``: it takes orders, from its last start phase until it is to stop.

``python -m examples.shop.shop`` runs both applications until Ctrl-C, and stops the shop first.
"""

import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from examples.shop.stock import Stock
from otpy import (
    Application,
    GenServer,
    Node,
    Ok,
    Pid,
    StartError,
    application,
    gen_server,
    supervisor,
)

LOG = logging.getLogger("shop")
PROJECT = Path(__file__).with_name("pyproject.toml")


@dataclass
class Counter:
    """The state of the counter."""

    is_open: bool = False
    filled: int = 0


class Orders(GenServer[Counter], green=True):
    """The counter of the shop."""

    @classmethod
    def start_link(cls, arg: None, /) -> Pid:
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg: None, /) -> Ok[Counter]:
        return Ok(Counter())

    @gen_server.request
    def place(self, counter: Counter, good: str, count: int) -> str:
        """Take an order, and return "sold", "sold out", "too many" or "closed"."""
        if not counter.is_open:
            return "closed"
        if count > application.get_env("shop", "largest_order"):
            return "too many"
        if not gen_server.call(Stock, Stock.take(good, count)):
            return "sold out"
        counter.filled += 1
        return "sold"

    @gen_server.request
    def open(self, counter: Counter) -> None:
        counter.is_open = True

    @gen_server.request
    def close(self, counter: Counter) -> int:
        """Refuse further orders, and return how many have been filled."""
        counter.is_open = False
        return counter.filled


class ShopApp(Application):
    """Its state is the name of the shop, from the specification's ``mod``."""

    def start(self, type: str, args: dict[str, str], /) -> tuple[Pid, str]:
        sup = supervisor.start_link([(Orders, None)], strategy="one_for_one")
        return sup, args["name"]

    def start_phase(self, phase: str, type: str, args: None, /) -> None:
        match phase:
            case "check":
                if not any(gen_server.call(Stock, Stock.left()).values()):
                    raise StartError("nothing_to_sell")
            case _:
                gen_server.call(Orders, Orders.open())

    def prep_stop(self, state: str, /) -> tuple[str, int]:
        # The tree still runs: what comes from now on is refused, not lost.
        return state, gen_server.call(Orders, Orders.close())

    def stop(self, state: tuple[str, int], /) -> None:
        LOG.info("%s closed after %d orders", *state)

    def config_change(
        self, changed: dict[str, Any], new: dict[str, Any], removed: list[str], /
    ) -> None:
        LOG.info("changed: %s", changed)


def main() -> None:
    """Run until Ctrl-C, or until the shop ends by itself: it is permanent."""
    logging.basicConfig(level=logging.INFO)
    with Node("shop@127.0.0.1") as node:
        node.run(lambda: application.load("shop", path=PROJECT))
        node.run(application.ensure_all_started, "shop", "permanent")
        try:
            LOG.info("running")
            LOG.info("the node stopped: %s", node.wait())
        except KeyboardInterrupt:
            LOG.info("closing")


if __name__ == "__main__":
    main()
