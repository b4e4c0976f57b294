"""Fetching and checking metrics."""

import shutil
import urllib.request

import pytest

needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="there is no promtool")


def get(address, **headers):
    """Get a page: its text and content type."""
    with urllib.request.urlopen(urllib.request.Request(address, headers=headers)) as answer:
        return answer.read().decode(), answer.headers["Content-Type"]
