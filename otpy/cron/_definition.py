"""The definition of a stored entry: its checks, and its text in the ledger."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import Any

from otpy.cron import _arguments as arguments
from otpy.cron._callables import check_job
from otpy.cron._database import instant, span
from otpy.cron._entry import (
    Entry,
    Planned,
    check_name,
    check_unnamed_zone,
    checked_options,
    declared_name,
    log_doubts,
    plan_entry,
    schedule_text,
)
from otpy.cron._machines.expressions import BadExpression
from otpy.cron._machines.intervals import EPOCH, Interval, is_once
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import is_list, is_mapping, is_tuple

FORMAT = "otpy stored entry 1"
MAX_BYTES = 64_000  # bytes of a definition's text
MAX_BATCH, MAX_BATCH_BYTES = 900, 1_000_000  # entries and bytes that one transaction stores
OPTIONS = (  # the options that an entry can have; the others belong to the declaration of its job
    *("zone", "days", "promise", "catch_up", "grace", "max_lateness", "max_runs", "overlap"),
    *("jitter", "max_attempts", "backoff", "timeout"),
)


@dataclass(frozen=True, slots=True)
class Definition:
    """The schedule of a stored entry, its options, and its encoded arguments.

    An interval without a start counts from ``added``, in seconds since the epoch.
    """

    expression: str
    options: Mapping[str, Any] = field(default_factory=dict[str, Any])
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict[str, Any])
    added: int = 0

    def text(self) -> str:
        fields = {name: getattr(self, name) for name in self.__slots__}
        return json.dumps({"format": FORMAT, **fields}, separators=(",", ":"))

    @classmethod
    def read(cls, text: str) -> "Definition":
        """Read what ``text`` has returned. Raises ``BadArgument``."""
        try:
            fields = json.loads(text)
            if (found := fields.pop("format")) == FORMAT:
                return cls(**fields)
        except ValueError, TypeError, KeyError, AttributeError, RecursionError:
            raise BadArgument("its row in the ledger is damaged") from None
        raise BadArgument(f"a later version of otpy has written it (format {shown(found)})")

    def planned(self, name: str, declared: Entry | None = None) -> Planned:
        """Return the entry, with the job and the options of ``declared``. Raises ``ValueError``."""
        try:
            options = checked_options(self.options, OPTIONS)
            args = [arguments.decode(one) for one in self.args]
            kwargs = {key: arguments.decode(one) for key, one in self.kwargs.items()}
            added = EPOCH + timedelta(seconds=self.added)
            expression = self.expression.strip()
        except BadArgument:
            raise
        except Exception as error:  # noqa: BLE001 - a damaged row may cause any error
            raise BadArgument(f"its row in the ledger cannot be read ({shown(error)})") from None
        entry = replace(declared or Entry(), expression=expression, name=name, **options)
        planned = plan_entry(entry)
        entry, times = planned.entry, planned.expression
        if is_once(times) and entry.overlap == "skip" and "overlap" not in options:
            entry = replace(entry, overlap="queue")  # no later slot would make up for it
        if isinstance(times, Interval) and times.start == EPOCH:
            times = replace(times, start=added)
        return Planned(entry, times, planned.zone, (args, kwargs))

    def has_made(self, planned: Planned, at: int | None, since: int | None, now: int) -> bool:
        """Return False for a slot that shows that it is older than this definition.

        A ledger may hold unmarked slots of entries that otpy 0.3 has replaced. ``since`` is when
        the slot began or was requested, by a clock that may be a second behind, or set back.
        """
        if at is not None and at > span(self.added):
            return True
        fits = at is None or planned.next_after(instant(at - span(1))) == instant(at)
        return fits and not (since or now) + span(1) < span(self.added) <= now


def define(
    name: str,
    job: Any,
    expression: Any = None,
    *,
    every: Any = None,
    at: Any = None,
    args: Any = (),
    kwargs: Any = None,
    **options: Any,
) -> tuple[str, str, str]:
    """Check the arguments of ``cron.add``. Return the name, the job's name and the definition."""
    check_name("name", name)
    try:
        definition = Definition(
            schedule_text(expression, every, at), _options(options), *_encoded(args, kwargs)
        )
        planned = definition.planned(name)
        if planned.expression is None:
            raise BadArgument("@reboot belongs in a crontab; for one run give at=")
        if "zone" not in options:
            check_unnamed_zone(definition.expression, planned)
        if not isinstance(job, str):
            check_job(job, has_arguments=True)
            arguments.bind(job, args, kwargs or {}, None)
            job = declared_name(job, "give the name under which it is declared in place of it")
        check_name("job", job)
        if len(text := definition.text()) > MAX_BYTES:
            raise BadArgument(
                f"its arguments cannot be stored, because they take {len(text):,} bytes of at most "
                f"{MAX_BYTES:,}; keep the data elsewhere, and pass its id"
            )
    except (BadArgument, BadExpression) as error:
        raise BadArgument(f"entry {name!r}: {error}") from None
    log_doubts([planned])
    return name, job, text


def batches(entries: Iterable[object]) -> list[list[tuple[str, str, str]]]:
    """Check the entries of ``cron.add_many``, and divide them among transactions."""
    found: list[list[tuple[str, str, str]]] = []
    size = 0
    for one in entries:
        if not (is_mapping(one) and {"name", "job"} <= one.keys()):
            raise BadArgument('expected dicts such as {"name": ..., "job": ..., "at": ...}')
        entry = define(**one)
        if not found or len(found[-1]) == MAX_BATCH or size > MAX_BATCH_BYTES:
            found.append([])
            size = 0
        found[-1].append(entry)
        size += len(entry[2])
    return found


def _options(given: Mapping[str, Any]) -> dict[str, Any]:
    for option, value in given.items():
        if callable(value) or (option not in OPTIONS and option in Entry.__dataclass_fields__):
            raise BadArgument(
                f"{option}={shown(value)} cannot be stored with an entry; give it where the job is "
                f'declared: "jobs": [(job, {{"{option}": ...}})]'
            )
    return checked_options(given, OPTIONS)


def _encoded(args: Any, kwargs: Any) -> tuple[list[Any], dict[str, Any]]:
    if not (is_list(args) or is_tuple(args)):
        raise BadArgument(f"args is a {type(args).__name__}; expected a list, such as args=[42]")
    named: Any = {} if kwargs is None else kwargs
    if not is_mapping(named) or not all(isinstance(key, str) for key in named):
        raise BadArgument('kwargs must be a dict with names as keys, such as {"user_id": 42}')
    return (
        [arguments.encode(one, f"args[{number}]") for number, one in enumerate(args)],
        {key: arguments.encode(one, f"kwargs[{key!r}]") for key, one in named.items()},
    )
