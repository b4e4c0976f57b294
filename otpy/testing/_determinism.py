"""A check that a Raft machine gives the same results in every OS process.

The order of a set of strings depends on the hash seed of the OS process. A machine that relies on
it passes every test that runs in one process, and its members then have different states.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from otpy._distribution.codec import common_fingerprint, decode, encode_stored, function_text
from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

if TYPE_CHECKING:
    from otpy.ra._machines.user_machine import Machine

RUN_TIMEOUT = 120.0  # seconds for all commands in one OS process
PROGRAM = (
    "import json, sys; plan = json.load(sys.stdin); sys.path[:] = plan['path']; "
    "from otpy.testing._determinism import run; run(plan)"
)
Results = list[list[tuple[str, str, str]]]  # for each step: what, its digest, and its text


def assert_deterministic(
    machine: "type[Machine[Any]]", commands: Iterable[Any], config: Any = None, *, seeds: int = 4
) -> None:
    """Apply commands to a Raft machine in several OS processes, each with another hash seed.

    Raises ``AssertionError`` with the first command after which states, replies or effects differ.
    Every second process also restores its state from a snapshot after each command. The messages of
    errors may differ. The machine must be defined at the top level of a module.
    """
    from otpy.testing._cluster_process import named_module

    __tracebackhide__ = True
    if not is_whole(seeds, 2):
        raise BadArgument(f"seeds={shown(seeds)}; expected an int of at least 2")
    given = list(commands)
    function_text(machine, "machine")
    own = {machine.__module__, *(type(one).__module__ for one in (config, *given))}
    plan = {
        "path": sys.path,
        "modules": [named_module(name) for name in sorted(own)],
        "work": encode_stored((machine, config), "config").hex(),
        "commands": [encode_stored(command, "command").hex() for command in given],
    }
    first = _results(plan, 1)
    for seed in range(2, seeds + 1):
        for step, (expected, found) in enumerate(zip(first, _results(plan, seed), strict=True)):
            for (what, digest, text), (_, other, other_text) in zip(expected, found, strict=True):
                if digest != other:
                    when = f"the command {step}, {shown(given[step - 1], 200)}" if step else "init"
                    raise AssertionError(
                        f"{machine.__qualname__} is not deterministic: the {what} differs after "
                        f"{when}\n  PYTHONHASHSEED=1: {text}\n  PYTHONHASHSEED={seed}: {other_text}"
                    )


def _results(plan: dict[str, Any], seed: int) -> Results:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        input=json.dumps(plan | {"restores": seed % 2 == 0}),
        env={**os.environ, "PYTHONHASHSEED": str(seed)},
        capture_output=True,
        text=True,
        timeout=RUN_TIMEOUT,
    )
    if done.returncode:
        raise AssertionError(f"the machine failed with PYTHONHASHSEED={seed}:\n{done.stderr}")
    results: Results = json.loads(done.stdout.splitlines()[-1])
    return results


def run(plan: dict[str, Any]) -> None:
    """Apply the commands of a plan in this OS process, and print the results as the last line."""
    from otpy.peer._loading import load
    from otpy.ra._errors import CommandFailed
    from otpy.ra._trial import Trial

    for name, file in plan["modules"]:
        load(name, file)
    trial = Trial(*decode(bytes.fromhex(plan["work"])))
    results = [[_described("state", trial.replicated.state)]]
    for command in plan["commands"]:
        if plan["restores"]:
            trial.replicated.load(trial.replicated.dump())
        state, reply, effects = trial.apply(decode(bytes.fromhex(command)))
        parts = {
            "state": state,
            "reply": CommandFailed if isinstance(reply, CommandFailed) else reply,
            "list of effects": [_comparable(effect) for effect in effects],
        }
        results.append([_described(what, value) for what, value in parts.items()])
    print(f"\n{json.dumps(results)}")


def _comparable(value: Any) -> Any:
    """Return a value, or its class if it cannot be encoded, as an effect with a closure cannot."""
    try:
        encode_stored(value)
    except NotSendable:
        return type(value).__qualname__
    return value


def _described(what: str, value: Any) -> tuple[str, str, str]:
    return what, common_fingerprint(_comparable(value))[1].hex(), shown(value, 300)
