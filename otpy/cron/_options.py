"""The options of ``Cron``, and their checks."""

from collections.abc import Collection, Iterator
from datetime import UTC
from difflib import get_close_matches
from itertools import product
from typing import Any, NamedTuple, TypedDict

from otpy._stores.address import plain_url
from otpy.cron._callables import check_hook
from otpy.cron._entry import Entry, Planned, read_crontab, read_jobs
from otpy.cron._isolated_jobs import check_sendable
from otpy.cron._machines.slots import YEAR
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, all_in_seconds, is_mapping, is_seconds, is_whole


class CronOptions(TypedDict, total=False):
    crontab: Any
    jobs: Any
    ledger: Any
    schema: str | None
    queues: dict[str, int]
    around: Any
    name: str
    poll: Seconds
    claim_time: Seconds
    keep: Seconds
    shutdown: Seconds
    wait_for_killed: bool


class QuietOptions(dict[str, Any]):
    """Options whose text, which supervisors log, has neither the jobs nor a password."""

    def __repr__(self) -> str:
        return f"{{... {len(self.get('crontab', ()))} entries}}"


class Entries(NamedTuple):
    crontab: dict[str, Planned]
    jobs: dict[str, Entry]

    @property
    def all(self) -> dict[str, Planned]:
        jobs = {f"@{name}": Planned(entry, None, UTC) for name, entry in self.jobs.items()}
        return self.crontab | jobs


def read_entries(options: CronOptions) -> Entries:
    planned, jobs = read_crontab(options.get("crontab", ())), read_jobs(options.get("jobs", ()))
    entries = [*(one.entry for one in planned.values()), *jobs.values()]
    if options.get("around") is not None and any(entry.isolated for entry in entries):
        check_sendable("beside an isolated job, around=", options.get("around"))
    _check_queues(options.get("queues", {}), {entry.queue for entry in entries})
    return Entries(planned, jobs)


def _check_queues(listed: Collection[str], used: set[str]) -> None:
    """Raise ``BadArgument`` if a limit misses its queue because of a spelling mistake.

    An unused limit alone is no mistake, because several crontabs may share the option.
    """
    for name, queue in product(set(listed) - used, used.difference(listed)):
        if str(name).lower() in _typos(queue) or queue.lower() in _typos(str(name)):
            raise BadArgument(
                f"queues= lists {shown(name)}, which no job uses, but not the queue {queue!r}. "
                f"Correct the spelling, or list {queue!r} too"
            )


def _typos(name: str) -> Iterator[str]:
    """Yield a name in lower case, and with one letter left out or two letters swapped.

    Other changes may give the name of another queue, as in "shard-a" and "shard-b".
    """
    name = name.lower()
    yield name
    for at, letter in enumerate(name):
        if letter.isalpha():
            yield name[:at] + name[at + 1 :]
            yield name[:at] + name[at + 1 : at + 2] + letter + name[at + 2 :]


def check_options(arg: object) -> CronOptions:
    """Return the options of ``Cron``. Raises ``BadArgument``."""
    known = CronOptions.__annotations__
    # Only the keys are shown, because a value under a mistyped key may have a password.
    if not is_mapping(arg):
        raise BadArgument(f'Cron got a {type(arg).__name__}; expected {{"crontab": [...]}}')
    if unknown := [key for key in arg if key not in known]:
        near = get_close_matches(str(unknown[0]).lower(), known, 1)
        raise BadArgument(f"Cron got {shown(unknown[0])}; expected {', '.join(near or known)}")
    if "crontab" not in arg and "jobs" not in arg:
        raise BadArgument('Cron got no crontab; expected {"crontab": [...]} or {"jobs": [...]}')
    if arg.get("around") is not None:
        check_hook(arg["around"])
    arg = all_in_seconds(arg)
    for what, least in (("poll", 0.01), ("claim_time", 0.1), ("keep", 0.0), ("shutdown", 0.0)):
        value: object = arg.get(what, least)
        if not is_seconds(value) or not least <= value <= YEAR:
            raise BadArgument(f"{what}={shown(value)}; expected seconds from {least:g} to a year")
    if not isinstance(waits := arg.get("wait_for_killed", True), bool):
        raise BadArgument(f"wait_for_killed={shown(waits)}; expected True or False")
    queues: Any = arg.get("queues", {})
    if not is_mapping(queues) or not all(is_whole(limit, 1) for limit in queues.values()):
        raise BadArgument(f'queues={shown(queues)}; expected a dict such as {{"reports": 2}}')
    options: CronOptions = {**arg}  # type: ignore[typeddict-item]  # checked above
    if "ledger" in options:
        if options["ledger"] is None:
            raise BadArgument(
                'Cron got "ledger": None, which usually comes from a missing setting; give it the '
                "URL of a database, or leave the option out for the default ledger"
            )
        options["ledger"] = plain_url(options["ledger"])
    return options
