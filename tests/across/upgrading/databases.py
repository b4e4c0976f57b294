"""A database of its own for each test of a step."""

from uuid import uuid4

import pytest

from tests.helpers.programs import COOKIE


class Database:
    def __init__(self, server):
        self.server, self.name = server, f"shop_{uuid4().hex}"
        server.sql(f"CREATE DATABASE {self.name}")

    def url(self, user="postgres"):
        return self.server.url(user, self.name)

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def role(self):
        """Create a role that may log in, but not create tables."""
        name = f"role_{uuid4().hex}"
        self.sql(f"CREATE ROLE {name} LOGIN")
        return name

    def follow(self, output, role):
        """Run the SQL that ends the last line of ``otpy run``."""
        self.sql(output.rpartition("must run:")[2].replace("TO ...", f"TO {role}"))

    def cluster(self, user="postgres"):
        """The variables of a node that meets its cluster here."""
        return {"OTPY_CLUSTER": self.url(user), "OTPY_COOKIE": COOKIE, "OTPY_HOST": "127.0.0.1"}


@pytest.fixture
def postgres(database_servers):
    return Database(database_servers("postgres"))
