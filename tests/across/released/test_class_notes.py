"""A deploy that adds a durable class can be rolled back to the latest release, and repeated."""

import os

from tests.helpers import programs
from tests.helpers.releases import LATEST, home_of
from tests.horde.key_tables import db as db
from tests.horde.key_tables import only
from tests.horde.scripts import HEAD, server

PROGRAM = """
from otpy import horde, supervisor
from {module} import {name} as cls

supervisor.start_link([horde.child_spec(name="shop", store={store!r})])
print(*horde.call("shop", (cls, "ann"), cls.add({item!r}), 60))
print(*(one.key for one in horde.stored_states("shop", cls)))
"""


@only("sqlite", "postgres", "mariadb")
def test_both_versions_accept_the_classes_of_the_other(db, tmp_path, tmp_path_factory):
    def add(version, name, item, line=""):
        """Run a program that has only the class ``name``, and return its server's items."""
        module = name.lower()
        file = tmp_path / f"{module}.py"
        file.write_text(HEAD + server(name, line))
        source = PROGRAM.format(module=module, name=name, store=db.store, item=item)
        env = {**os.environ, "PYTHONPATH": str(home_of(version, tmp_path_factory))}
        done = programs.run([programs.PYTHON, "-B", "-c", source], cwd=tmp_path, env=env)
        file.unlink()
        items, keys = done.stdout.splitlines()
        assert keys == "ann"
        assert "otpy class" not in done.stderr
        return items

    pin = '@formerly("coupon:Coupon")'
    assert add(LATEST, "Cart", "tea") == "tea"
    assert add("current", "Coupon", "ten", pin) == "ten"
    assert add("current", "Cart", "jam") == "tea jam"
    assert add(LATEST, "Cart", "gin") == "tea jam gin"
    assert add(LATEST, "Coupon", "two", pin) == "ten two"
    assert add("current", "Coupon", "six") == "ten two six"
