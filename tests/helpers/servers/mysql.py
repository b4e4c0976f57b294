"""Oracle's MySQL, from the folder that ``OTPY_MYSQL`` names. It takes long to start."""

import os
import shutil
import subprocess

import pytest

from tests.helpers.servers import mariadb

PROGRAM = shutil.which("mysqld", path=os.environ.get("OTPY_MYSQL", ""))
MISSING = None if mariadb.pymysql and PROGRAM else "OTPY_MYSQL names no folder with mysqld"


class Server(mariadb.Server):
    program = PROGRAM
    missing = MISSING
    small = ("--innodb-redo-log-capacity=8M", "--performance-schema=OFF")

    def __init__(self, *arguments, **options):
        if MISSING:  # also in CI, which has MariaDB instead
            pytest.skip(MISSING)
        super().__init__(*arguments, **options)

    @classmethod
    def install(cls, data, accounts):
        command = [PROGRAM, *cls.options_for(data), "--initialize-insecure"]
        subprocess.run(command, check=True, capture_output=True, timeout=200)
        return ["--mysqlx=OFF"]
