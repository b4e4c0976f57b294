"""The databases of Redis that Django's ``cache.clear()`` empties."""

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from django import conf

from otpy._stores.redis import RedisUrl, redis_url
from otpy.terms.errors import BadArgument


def check_not_a_cache(url: object) -> None:
    ledger = redis_url(url)
    for alias, cache in conf.settings.CACHES.items():
        if any(
            one.db == ledger.db and _servers(one) & _servers(ledger) for one in _redis_urls(cache)
        ):
            raise BadArgument(
                f"the ledger of cron is in the Redis database of CACHES[{alias!r}], so "
                "cache.clear() would delete it. Give the cache another database number, as in "
                f"redis://HOST/{ledger.db + 1}"
            )


def _redis_urls(cache: dict[str, Any]) -> Iterator[RedisUrl]:
    location: Any = cache.get("LOCATION", "")
    if not re.search("(?i)redis|valkey", cache.get("BACKEND", "")):
        return
    for text in re.split("[;,]", location) if isinstance(location, str) else location:
        with suppress(BadArgument):  # otpy cannot parse every URL of a cache
            url = redis_url(text)
            if not re.search(r"/\d+(\?|$)|[?&]db=", text):  # a number in the URL has priority
                url.db = int(cache.get("OPTIONS", {}).get("db", 0))
            yield url


def _servers(url: RedisUrl) -> set[tuple[str, int, str]]:
    return {(host.replace("localhost", "127.0.0.1"), port, url.master) for host, port in url.hosts}
