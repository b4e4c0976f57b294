"""Each case of a text search reads another file, so no budget may leave one out."""


def pytest_itemcollected(item):
    item.add_marker("always")
