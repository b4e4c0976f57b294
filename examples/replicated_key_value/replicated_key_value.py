"""Keys and values with the same contents on every node, and a change that compares first."""

from typing import Any

from otpy import ra

Pairs = dict[str, Any]
CLUSTER = "key_value"


class KeyValue(ra.Machine[Pairs]):
    raises_before_changes = True  # so a failed command needs no rebuild of the state

    def init(self, config: Any) -> Pairs:
        return {}

    def apply(self, meta: ra.Meta, command: Any, state: Pairs) -> tuple[Pairs, Any]:
        match command:
            case ("put", key, value):
                state[key] = value
                return state, None
            case ("delete", key):
                return state, state.pop(key, None)
            case ("compare_and_set", key, before, value):
                same = state.get(key) == before
                if same:
                    state[key] = value
                return state, same
        raise ValueError(f"unknown command {command!r}")


def get(key: str) -> Any:
    """Return a value; it has every change that was answered before the call."""
    return ra.consistent_query(CLUSTER, lambda pairs: pairs.get(key)).value


def put(key: str, value: Any) -> None:
    """Set a value."""
    ra.process_command(CLUSTER, ("put", key, value))


def delete(key: str) -> Any:
    """Remove a key; return the value that it had."""
    return ra.process_command(CLUSTER, ("delete", key)).reply


def compare_and_set(key: str, before: Any, value: Any) -> bool:
    """Set a value if the present one is ``before``; return whether it was."""
    same: bool = ra.process_command(CLUSTER, ("compare_and_set", key, before, value)).reply
    return same
