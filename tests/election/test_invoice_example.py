"""The test of the example ``invoice_numbers`` also passes on PostgreSQL."""

import pytest

from tests.election.fixtures import url_of

example = pytest.importorskip("examples.invoice_numbers.test_invoice_numbers")


@pytest.mark.long
def test_a_frozen_leader_does_not_repeat_a_number(cluster, servers, tmp_path):
    url = url_of("postgres", servers, tmp_path).replace("asyncpg", "psycopg")
    example.test_a_frozen_leader_does_not_repeat_a_number(cluster, url, tmp_path)
