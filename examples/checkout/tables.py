"""The table of orders. otpy writes its rows, and the application reads them with ordinary SQL."""

import os

from sqlalchemy import Column, MetaData, String, Table, Text, create_engine, make_url, select
from sqlalchemy.pool import NullPool
from tenacity import retry, stop_after_attempt

from otpy import IGNORE, GenServer, InitResult

STORE = os.environ.get("CHECKOUT_STORE", "sqlite:///checkout.db")
DRIVERS = {
    "postgresql": "postgresql+psycopg",
    "postgres": "postgresql+psycopg",
    "mysql": "mysql+pymysql",
}

url = make_url(STORE)
if driver := DRIVERS.get(url.drivername):
    # The timeout lets the driver move on to the next host of the URL after a failover.
    url = url.set(drivername=driver, query={"connect_timeout": "3", **url.query})
engine = create_engine(url, poolclass=NullPool)  # a pooled connection could hang after a failover
orders = Table(
    "checkout_orders",
    MetaData(),
    Column("name", String(100), primary_key=True),
    Column("item", Text, nullable=False),
    Column("status", String(20), nullable=False, index=True),
)


@retry(stop=stop_after_attempt(2), reraise=True)  # another copy may create it at the same moment
def create_table() -> None:
    orders.create(engine, checkfirst=True)


class Migration(GenServer[None]):
    """Creates the table and ends. In your own application, a tool such as Alembic does this."""

    def init(self, arg: None) -> InitResult[None]:
        create_table()
        return IGNORE


def find_orders(status: str) -> list[dict[str, str]]:
    query = select(orders).where(orders.c.status == status).order_by(orders.c.name)
    with engine.connect() as connection:
        return [dict(row) for row in connection.execute(query).mappings()]
