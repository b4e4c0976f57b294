"""The application ``stock``: it knows how many there are of what."""

from otpy import (
    Application,
    GenServer,
    Ok,
    Pid,
    application,
    gen_server,
    supervisor,
)


class Stock(GenServer[dict[str, int]], green=True):
    """Counts the goods. One that is started again begins with those of the environment."""

    @classmethod
    def start_link(cls, arg: None, /) -> Pid:
        return gen_server.start_link(cls, arg, name=cls)

    def init(self, arg: None, /) -> Ok[dict[str, int]]:
        return Ok(dict(application.fetch_env_("stock", "goods")))

    @gen_server.request
    def take(self, goods: dict[str, int], good: str, count: int) -> bool:
        """Take ``count`` items of a good, and return whether there were enough."""
        if goods.get(good, 0) < count:
            return False
        goods[good] -= count
        return True

    @gen_server.request
    def left(self, goods: dict[str, int]) -> dict[str, int]:
        return dict(goods)  # a copy, because ``take`` changes the state in place


class StockApp(Application):
    """Its tree is one supervisor with one child."""

    def start(self, type: str, args: None, /) -> Pid:
        return supervisor.start_link([(Stock, None)], strategy="one_for_one")
