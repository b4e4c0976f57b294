"""Nodes that run ``mail_shop.py``, and the commands that look at them."""

import shutil
from ast import literal_eval

from tests.tools import mail_shop
from tests.tools.looking import Shop

# No test reads the warnings about each of many tasks.
QUIET = """
import logging
from mail_shop import children

for name in ("otpy.horde", "otpy.supervisor"):
    logging.getLogger(name).setLevel(logging.ERROR)
"""


class Mailing(Shop):
    def __init__(self, folder):
        super().__init__(folder)
        shutil.copy(mail_shop.__file__, folder)

    def start(self, *names, **environment):
        (self.folder / "quiet.py").write_text(QUIET)
        super().start(*names, target="quiet:children", **environment)

    def do(self, expression):
        """Return the value of an expression that begins with a name of the program."""
        text = self.look("eval", "a", f"mail_shop.{expression}", "--timeout", "60")
        return literal_eval(text.strip() or "None")
