"""If a text search has several cases, each reads another file, so no budget may leave one out."""


def pytest_itemcollected(item):
    if hasattr(item, "callspec"):
        item.add_marker("always")
