"""``manage.py otpy ...``: the command ``otpy``, with the tree from the settings."""

import argparse
import sys
from typing import Any

from django.core.management.base import BaseCommand, CommandError, CommandParser

from otpy.django._settings import read_settings
from otpy.tools.cli import main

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
        words = of_django.parse_known_args(args)[1]
        match words:
            case []:
                raise CommandError("expected a command of otpy, such as: run, cron list, tree")
            case ["run", *rest]:
                settings = read_settings()
                if settings.children is None:
                    settings.tree()  # raises with the remedy
                words = ["run", TARGET, "--shutdown", str(settings.shutdown), *rest]
            case ["cron", action, *rest] if action != "explain" and not action.startswith("-"):
                words = ["cron", action, TARGET, *rest]
        if code := main(words):
            sys.exit(code)
