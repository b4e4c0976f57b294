"""``otpy ls``: the nodes, who leads what, and their problems."""

import argparse

from otpy._inspection.merging import held_twice, lost, unconnected_pairs, unled
from otpy.tools.look import Cluster, Item
from otpy.tools.look.errors import PROBLEM, SUCCESS, unanswered
from otpy.tools.look.finding import Short
from otpy.tools.look.output import RED, Output
from otpy.tools.look.text import (
    UNKNOWN,
    ago,
    clean,
    columns,
    count,
    share,
    size,
    uptime,
)

HEAD = ("NODE", "STATE", "UP", "PROCS", "QUEUED", "BUSY", "MEMORY", "CRASHES/H", "LEADS")
# The fields that a row omits in JSON, where the warnings are listed separately.
LEFT_OUT = ("warnings", "error", "elections", "holders", "lost")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add nothing: the command has the common options only."""


def run(cluster: Cluster, options: argparse.Namespace, output: Output) -> int:
    answers = cluster.ask("node")
    warnings = warnings_of(answers)
    if output.json:
        rows = [
            {key: value for key, value in one.items() if key not in LEFT_OUT} for one in answers
        ]
        output.document(answers, rows, warnings=warnings)
    else:
        short = Short(one["node"] for one in answers)
        output.table(HEAD, [_cells(one) for one in answers], "  >>>>>>")
        for warning in warnings:
            # The line of a lasting problem often ends with the cause, so it is not cut.
            output.line(*_line(warning, short, output.width), whole="subject" in warning)
    return PROBLEM if warnings else SUCCESS


def warnings_of(answers: list[Item]) -> list[Item]:
    """Return all warnings: what the nodes say, who is silent, and who does not see whom."""
    found = [{"node": one["node"], **warning} for one in answers for warning in one["warnings"]]
    for one in answers:
        if one["error"]:
            found.append(_warning(one["node"], "silent", _why_silent(one, answers)))
    for node, one in lost(answers).items():
        text = f"was lost {ago(one['at'])}: {one['reason']}"
        found.append(_warning(node, "node_lost", text))
    for node, other in unconnected_pairs(answers):
        found.append(_warning(node, "not_connected", f"does not see {other}"))
    for name, pids in held_twice(answers):
        text = f"{name} has {len(pids)} holders at once: {', '.join(pids)}"
        found.append(_warning(None, "two_holders", text))
    for name in unled(answers):
        found.append(_warning(None, "no_leader", f"nobody leads {name}"))
    return found


def _why_silent(one: Item, answers: list[Item]) -> str:
    """Say why a node has not answered. One that others see may only be unknown to discovery."""
    seen = any(one["node"] in (other["sees"] or ()) for other in answers)
    if seen and one["error"] == "noconnection":
        return (
            "cannot be reached from here, but other nodes see it; try --node NAME@HOST:PORT, "
            "unless it has just frozen"
        )
    return unanswered(one["error"])


def _warning(node: str | None, kind: str, text: str) -> Item:
    return {"node": node, "kind": kind, "pid": None, "name": None, "class": None, "text": text}


def _cells(one: Item) -> tuple[str, ...]:
    return (
        one["node"],
        one["state"],
        uptime(one["uptime_seconds"]),
        count(one["processes"]),
        count(one["queued"]),
        share(one["busy_ratio"]),
        size(one["memory_bytes"]),
        count(one["crashes_last_hour"]),
        ", ".join(one["leads"] or ()) or UNKNOWN,
    )


def _line(warning: Item, short: Short, width: int | None) -> tuple[str, str]:
    """Return the line of a warning, and its colour. It ends with the command that shows more."""
    who = short.node(warning["node"])
    more = "      otpy names" if warning["kind"] in ("no_leader", "two_holders") else ""
    if warning["pid"]:
        who = short.pid(warning["pid"])
        more = f"      otpy inspect {who}"
        who += f" {clean(warning['name'] or warning['class'] or '')}".rstrip()
    about = "" if warning["node"] is None else f"{who}: "
    text = f"! {about}{clean(warning['text'])}"
    fits = width is None or columns(text) + len(more) <= width
    return text + more if fits else text, RED
