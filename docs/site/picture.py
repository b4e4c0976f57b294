"""Take the README's picture of the observer: ``python docs/site/picture.py``. It needs Chromium."""

import base64
import os
import re
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT))
from tests.helpers.browser import Browser  # noqa: E402 - after the path is set

WIDTH, HEIGHT = 1440, 490
SHOP = """
from otpy import Cron, GenServer, Global

class Report(GenServer, name=Global("report"), every=60):
    def handle_tick(self, state): ...

class Stock(GenServer, name=Global("stock")): ...

def send_invoices(): ...

children = [Report, Stock, (Cron, {"crontab": [("0 6 * * *", send_invoices)]})]
"""


def main() -> None:
    """Start three nodes and the observer, and save its first page."""
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        Path(folder, "shop.py").write_text(SHOP)
        own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"), folder)

        def start(awaited: str, *words: str) -> str:
            program = subprocess.Popen(
                [sys.executable, "-m", "otpy", *words],
                cwd=folder,
                env=os.environ | own,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            stack.enter_context(program)
            stack.callback(program.terminate)
            return next(found[0] for line in program.stdout if (found := re.search(awaited, line)))

        for number in (1, 2, 3):
            start("runs shop", "run", "shop:children", "--name", f"shop-{number}")
        link = start(r"http://\S+", "observer", "--port", "0")
        browser = Browser(folder)
        stack.callback(browser.close)
        size = {"width": WIDTH, "height": HEIGHT, "deviceScaleFactor": 1, "mobile": False}
        browser.send("Emulation.setDeviceMetricsOverride", **size)
        browser.open(link)
        browser.wait_text("shop-3")
        browser.wait_text("stock")
        picture = base64.b64decode(browser.send("Page.captureScreenshot")["data"])
        (ROOT / "docs/images/observer.png").write_bytes(picture)


if __name__ == "__main__":
    main()
