"""``manage.py otpy ...``: the command ``otpy``, with the tree from the settings."""

import argparse
import os
import sys
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from otpy._distribution._listing import (
    CLUSTER_VARIABLE,
    HOST_VARIABLE,
    NAME_VARIABLE,
    cluster_options,
)
from otpy._distribution.directory import DIRECTORY_VARIABLE
from otpy.django._settings import IN_SETTINGS, read_settings
from otpy.terms.errors import BadArgument
from otpy.tools.cli import main
from otpy.tools.run.options import PORT_VARIABLE

TARGET = "otpy.django:children"


class Command(BaseCommand):
    """Takes the words of ``otpy``, without ``MODULE:NAME``."""

    help = "Runs the tree of the setting OTPY (run), or inspects it (cron list, tree, ls, ...)."
    requires_system_checks = ()  # they could open a connection, which must not be forked

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("args", nargs=argparse.REMAINDER, metavar="COMMAND ...")

    def handle(self, *args: str, **options: Any) -> None:
        of_django = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
        of_django.add_argument("--settings")
        of_django.add_argument("--pythonpath")
        # What follows ``--`` belongs to the program of ``otpy lead``, which may be ``manage.py``.
        end = args.index("--") if args[:1] == ("lead",) and "--" in args else len(args)
        words = [*of_django.parse_known_args(args[:end])[1], *args[end:]]
        settings = read_settings()
        _join_workers(settings.node)
        _join_cluster(settings.node, runs_tree=words[:1] in (["run"], ["lead"]))
        match words:
            case []:
                raise CommandError("expected a command of otpy, such as: run, cron list, tree")
            case ["run", *rest]:
                if settings.children is None:
                    settings.tree()  # raises with the remedy
                words = ["run", TARGET, "--shutdown", str(settings.shutdown), *rest]
            case ["cron", action, *rest] if action != "explain" and not action.startswith("-"):
                words = ["cron", action, TARGET, *rest]
        if code := main(words):
            sys.exit(code)


def _join_workers(node: dict[str, Any]) -> None:
    if node.get("cookie") is not None:
        os.environ.pop("OTPY_COOKIE_FILE", None)
        os.environ["OTPY_COOKIE"] = node["cookie"]
    if node.get("directory") is not None:
        os.environ[DIRECTORY_VARIABLE] = str(node["directory"])


def _join_cluster(node: dict[str, Any], runs_tree: bool) -> None:
    """Pass the workers' ``cluster`` setting to the command, through environment variables.

    A database alias is passed unchanged, and is not resolved to a URL.
    """
    try:
        setting = cluster_options(node)
    except BadArgument as error:
        raise CommandError(str(error)) from None
    if not setting:
        return
    cluster = setting["cluster"]
    os.environ[CLUSTER_VARIABLE] = cluster if isinstance(cluster, str) else IN_SETTINGS
    os.environ[NAME_VARIABLE] = setting["cluster_name"]
    if setting["host"]:
        os.environ[HOST_VARIABLE] = setting["host"]
    # A command that runs the tree does not get the port, because its node would bind exactly that
    # port, which a web worker needs.
    if node.get("port") and not runs_tree:
        os.environ.setdefault(PORT_VARIABLE, str(node["port"]))
