"""The peers of ``durable_web.py``: a FastAPI application that keeps its counters in a table."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import asyncpg
from fastapi import FastAPI
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

from tests.devtools.benchmarks.web_ends import WebServer

POOL_SIZE = 10  # 4 and 32 connections cost about the same
CREATE = "CREATE TABLE counters (id text PRIMARY KEY, value int)"
INSERT = "INSERT INTO counters SELECT generate_series(0, $1 - 1), 0"
SELECT = "SELECT value FROM counters WHERE id = $1"
UPDATE = "UPDATE counters SET value = $2 WHERE id = $1"
INCREMENT = "UPDATE counters SET value = value + 1 WHERE id = $1 RETURNING value"


class Base(DeclarativeBase):
    pass


class Counter(Base):
    __tablename__ = "counters"
    id: Mapped[str] = mapped_column(primary_key=True)
    value: Mapped[int]


async def read_object(sessions: async_sessionmaker, key: str) -> int:
    async with sessions() as session:
        return (await session.get_one(Counter, key)).value


async def write_object(sessions: async_sessionmaker, key: str) -> int:
    async with sessions() as session:
        counter = await session.get_one(Counter, key, with_for_update=True)
        value = counter.value = counter.value + 1
        await session.commit()
    return value


async def skip_reset(connection: asyncpg.Connection) -> None:
    """Spare the query with which the pool would reset a connection after each use."""


class SqlWeb(WebServer):
    """A web server without a node. Its pools keep their connections and prepared statements."""

    def __init__(self, url: str, counters: int) -> None:
        self.url, self.counters = url, counters
        new_engine = partial(
            create_async_engine,
            url.replace("://", "+asyncpg://"),
            pool_size=POOL_SIZE,
            max_overflow=0,
            pool_use_lifo=True,  # as in asyncpg, a lone client keeps using one connection
        )
        engine = new_engine()
        # Reads have their own engine, so that no request has to switch a connection's mode.
        reading = async_sessionmaker(new_engine(isolation_level="AUTOCOMMIT"))
        writing = async_sessionmaker(engine, expire_on_commit=False)
        untuned = async_sessionmaker(engine)
        handlers = {
            "asyncpg-read": partial(self._fetch, SELECT),
            "asyncpg-write": self._write,
            "statement-read": partial(self._fetch, SELECT),
            "statement-write": partial(self._fetch, INCREMENT),
            "orm-read": partial(read_object, reading),
            "orm-write": partial(write_object, writing),
            "untuned-read": partial(read_object, untuned),
            "untuned-write": partial(write_object, untuned),
        }
        super().__init__(handlers, self._lifespan)

    @asynccontextmanager
    async def _lifespan(self, app: FastAPI) -> AsyncIterator[None]:
        async with asyncpg.create_pool(
            self.url,
            min_size=POOL_SIZE,
            max_size=POOL_SIZE,
            max_inactive_connection_lifetime=0,
            reset=skip_reset,
        ) as self.pool:
            await self.pool.execute(CREATE)
            await self.pool.execute(INSERT, self.counters)
            yield

    async def _fetch(self, statement: str, key: str) -> int:
        return await self.pool.fetchval(statement, key)

    async def _write(self, key: str) -> int:
        async with self.pool.acquire() as connection, connection.transaction():
            value = await connection.fetchval(f"{SELECT} FOR UPDATE", key) + 1
            await connection.execute(UPDATE, key, value)
        return value
