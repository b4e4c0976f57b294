"""Write rows into a ledger in Redis as otpy 0.3 does, which knows nothing of the indexes."""

import json
import time

from otpy.cron._claims import slot_id
from otpy.cron._database import chunks, instant, span
from otpy.cron._definition import Definition

ROWS, ORDER, GONE, STATE = (f"otpy:{{cron}}:{one}" for one in ("rows", "order", "gone", "state"))
WRITE = """
local rows, order, gone, state = unpack(KEYS)
for at = 1, #ARGV, 2 do
    local key, row = ARGV[at], ARGV[at + 1]
    if row == '' then redis.call('HDEL', rows, key) else redis.call('HSET', rows, key, row) end
    redis.call('ZREM', row == '' and order or gone, key)
    redis.call('ZADD', row == '' and gone or order, redis.call('HINCRBY', state, 'number', 1), key)
end
redis.call('HSETNX', state, 'floor', 0)
redis.call('HSET', state, 'format', 1, 'rows', redis.call('HLEN', rows),
    'gone', redis.call('ZCARD', gone))
"""


def write_as_released(server, changes):
    """Store rows by their keys; None deletes one."""
    for part in chunks([*changes.items()], 5000):
        texts = [json.dumps(x, separators=(",", ":")) if x else "" for pair in part for x in pair]
        server.ask("EVAL", WRITE, 4, ROWS, ORDER, GONE, STATE, *texts)


def finished_runs(count, single=False):
    """Return rows of runs up to an hour ago, of ten jobs or each of a stored entry."""
    first = int(time.time()) - 3600 - 5 * count
    rows = {("otpy_cron_number", "stored"): ("stored", 1)}
    text = Definition("@daily").text()
    for number in range(count):
        name, at = f"job{number if single else number % 10}", span(first + 5 * number)
        key = name, slot_id(instant(at))
        rows["otpy_cron_slot", *key] = (*key, at, "done", 1, 0, "web@host/1", None, at, at, None)
        if single:
            name = f"@stored {name}"
            rows["otpy_cron_entry", name] = (name, text, "job", at, 0, -at // span(1))
    return rows
