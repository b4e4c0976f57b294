"""Fetching metrics."""

import urllib.request


def get(address, **headers):
    """Get a page: its text and content type."""
    with urllib.request.urlopen(urllib.request.Request(address, headers=headers)) as answer:
        return answer.read().decode(), answer.headers["Content-Type"]
