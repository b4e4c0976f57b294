"""Requests that keep arriving while a test restarts, kills and replaces the workers."""

import json

from tests.across.recipes.as_root.debian import PROJECT
from tests.helpers.terminal import Terminal


class Load(Terminal):
    """The program ``clients.py`` in the host."""

    def __init__(self, host):
        super().__init__(host.command(f"exec python3 -u {PROJECT}/clients.py"))

    def goes_to(self, *addresses):
        """Send the requests only to these workers, and return once they have answered some."""
        self.clear().press(" ".join(addresses) + "\n").prints("answered")

    def finish(self):
        """Check that each request has counted exactly once; return the errors that clients saw."""
        self.clear().process.stdin.close()
        result = json.loads(self.ends())
        assert result["saved"] == result["sent"]
        print(f"{sum(result['sent'].values())} requests, {len(result['errors'])} repeated")
        return result["errors"]
