"""A test client starts no tree. Its views reach the servers that the test has started."""

from pathlib import Path
from typing import Any

from examples.flask_prices.shop import children, create_app


def test_prices_are_served_once_the_database_is_migrated(
    start_supervised: Any, tmp_path: Path
) -> None:
    file = str(tmp_path / "shop.db")
    client = create_app(file).test_client()
    assert client.get("/price/lamp").status_code == 503
    for child in children(file):
        start_supervised(child)
    assert client.get("/price/lamp").text == "2500"
    assert client.get("/price/sofa").status_code == 404
