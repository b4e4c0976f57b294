"""``otpy tasks`` beside a million rows in PostgreSQL. Run it with ``-s`` to see the times."""

import time
from contextlib import closing

import pytest

from otpy.horde._storage.sql import Postgres
from otpy.horde._storage.table import Table
from tests.helpers.servers import postgres
from tests.tools.mailing import Mailing

pytestmark = pytest.mark.long
# Other keys of the same horde. A tenth of them have an alarm, and so share the index with tasks.
FILL = """INSERT INTO otpy_keys (horde, class_name, key_text, state, tag, saved_at, failures,
identity, horde_id, id, alarm) SELECT 'users', 'Cart', n, repeat('x', 100)::bytea, '1', now(), 0,
'', '{0}', '{0}{0}' || md5(n::text),
CASE WHEN mod(n, 10) = 0 THEN now() + interval '1 day' * (1 + random()) END
FROM generate_series(1, 1000000) AS n"""


def timed(shop, *words, code=0):
    """Run the command in a new interpreter, print its time, and return its output."""
    began = time.monotonic()
    with shop.begin("tasks", *words, preload=None, cwd=shop.folder) as command:
        output, errors = command.communicate()
    seconds = time.monotonic() - began
    print(f"{seconds:5.1f} s, {len(output.splitlines()):4} lines: otpy tasks", *words)
    assert command.returncode == code, errors
    return output


def test_failed_tasks_among_a_million_rows(own_server, tmp_path):
    server = own_server("postgres", settings=postgres.DEFAULTS)
    with closing(Mailing(tmp_path)) as shop:
        server.sql(Postgres.schema)
        server.sql(FILL.format(Table("users", Postgres)._horde_id))
        server.sql("VACUUM ANALYZE otpy_keys")
        shop.start("a", MAIL_STORE=server.url())
        shop.do("mail(range(100)) and None")
        shop.do("await_statuses(failed=100)")
        assert timed(shop, code=1).count("send_mail of") == 100
        assert " 100 " in timed(shop, "--counts", code=1)
        assert "100 of 100" in timed(shop, "--discard", "--function", "send_mail")

        for keys, tasks in ((1000, 1), (1, 1000)):
            shop.do("REPAIRED.clear()")
            shop.do(f"mail(range({keys}), {tasks}) and None")
            shop.do("await_statuses(failed=1000)")
            shop.do("repair()")
            assert "1,000 of 1,000" in timed(shop, "--retry", "--function", "send_mail")
            shop.do("await_statuses()")
        assert shop.do("SENT.total()") == 2000
