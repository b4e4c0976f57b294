"""``ElectionSuite`` in Django's database. ``test_inside.py`` runs it with pytest-django."""

import time

import pytest
from django.db import connection

from otpy.django import DatabaseElection
from otpy.testing import suites


class Server(suites.StoreServer):
    def election(self, name, ttl):
        return DatabaseElection(name, ttl=ttl)

    def seconds_left(self, name):
        seconds = (
            "extract(epoch FROM until)" if connection.vendor == "postgresql" else "until / 1e6"
        )
        with connection.cursor() as cursor:
            cursor.execute(f"SELECT {seconds} FROM otpy_elections WHERE name = %s", [name])
            return float(cursor.fetchone()[0]) - time.time()

    def delete_key(self, name):
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM otpy_elections WHERE name = %s", [name])


class LongerServer(Server):
    least_ttl = 7.5  # above the default, which a store would use if it did not get the ttl


@pytest.mark.django_db(transaction=True)
class TestElection(suites.ElectionSuite):
    @pytest.fixture
    def server(self, request):
        return LongerServer() if "however_slow" in request.node.name else Server()
