"""otpy's warnings and errors outlive a configuration of ``logging`` that disables its loggers."""

import subprocess
import sys

import pytest

PROGRAM = """
import logging, logging.config, io
from otpy import Down, GenServer, gen_server, process, supervisor

def dict_config(**more):
    handlers = {{"all": {{"class": "logging.StreamHandler", "formatter": "short"}}}}
    logging.config.dictConfig({{
        "version": 1, "formatters": {{"short": {{"format": "%(levelname)s %(name)s"}}}},
        "handlers": handlers, "root": {{"level": "DEBUG", "handlers": ["all"]}}, **more}})

def file_config():
    logging.config.fileConfig(io.StringIO(
        "[loggers]\\nkeys=root\\n[handlers]\\nkeys=all\\n[formatters]\\nkeys=short\\n"
        "[logger_root]\\nlevel=DEBUG\\nhandlers=all\\n"
        "[handler_all]\\nclass=StreamHandler\\nformatter=short\\n"
        "[formatter_short]\\nformat=%(levelname)s %(name)s\\n"))

class Mailer(GenServer, restart="temporary"):
    def handle_cast(self, request, state):
        raise ValueError("the mail server refuses")

server = logging.getLogger("otpy.gen_server")
{}
tree = supervisor.start_link([Mailer])
gen_server.cast(supervisor.which_children(tree)[0].pid, "send")
while supervisor.which_children(tree):
    process.sleep(0.01)
"""
CRASH, NEXT, STARTED = "ERROR otpy.gen_server", "ERROR otpy.supervisor", "INFO otpy.supervisor"


@pytest.mark.parametrize(
    ("setup", "logged"),
    [
        ("dict_config()", [CRASH, NEXT]),
        ("file_config()", [CRASH, NEXT]),
        ("dict_config(); dict_config()", [CRASH, NEXT]),
        ("dict_config(disable_existing_loggers=False)", [STARTED, CRASH, NEXT]),
        ("dict_config(); dict_config(disable_existing_loggers=False)", [STARTED, CRASH, NEXT]),
        ("dict_config(loggers={'otpy': {'level': 'INFO'}})", [STARTED, CRASH, NEXT]),
        ("server.setLevel('CRITICAL'); dict_config()", [NEXT]),
        ("dict_config(); logging.getLogger('otpy').setLevel('CRITICAL')", []),
        ("dict_config(); logging.disable()", []),
        ("server.disabled = True; dict_config()", [NEXT]),
        ("dict_config(); server.disabled = True", [NEXT]),
    ],
)
def test_what_a_script_logs_after_its_configuration(setup, logged):
    command = [sys.executable, "-c", PROGRAM.format(setup)]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    records = [line for line in done.stderr.splitlines() if line.partition(" ")[2][:5] == "otpy."]
    assert records == logged, done.stderr
