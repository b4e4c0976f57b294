"""The application with its real workers."""

from fastapi.testclient import TestClient

from examples.prime_factors.app import app

LARGE_PRIME = 2**127 - 1


def test_a_number_that_takes_for_ever_fails_alone() -> None:
    with TestClient(app) as client:
        assert client.get("/factors/600851475143").json() == [71, 839, 1471, 6857]
        assert client.get(f"/factors/{LARGE_PRIME}").status_code == 422
        assert [client.get("/factors/12").json() for _ in range(4)] == [[2, 2, 3]] * 4
