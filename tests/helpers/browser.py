"""Chromium without a window, driven over its DevTools protocol on two pipes."""

import base64
import fcntl
import json
import os
import select
import shutil
import subprocess
import tempfile
import time
from itertools import count
from pathlib import Path

from tests.helpers import needs, programs

FOUND = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), "")
# These features prepare parts of a window and spare processes, which triples the cost of a start.
UNUSED_FEATURES = (
    *("InitialWebUI", "PreloadTopChromeWebUI", "SpareRendererForSitePerProcess"),
    *("WebUIOmniboxAimPopup", "WebUIOmniboxPopup", "WebUIReloadButton"),
)
FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--hide-scrollbars"),
    *("--disable-background-networking", "--disable-component-update", "--disable-sync"),
    *("--disable-extensions", "--disable-component-extensions-with-background-pages"),
    *("--disable-software-rasterizer", f"--disable-features={','.join(UNUSED_FEATURES)}"),
    "--remote-debugging-pipe",
)
WAIT = 60.0  # seconds; a busy machine needs them
POLL = 0.1  # seconds between two looks at a page that reports nothing


def _above_ten(descriptor):
    """Move a descriptor out of the way of 3 and 4."""
    moved = fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, 10)
    os.close(descriptor)
    return moved


class Browser:
    """One browser with one page."""

    def __init__(self, folder):
        needs.server(None if FOUND else "there is no Chromium on the PATH")
        self._folder = tempfile.mkdtemp(dir=folder)
        to_browser, self._out = map(_above_ten, os.pipe())
        self._in, from_browser = map(_above_ten, os.pipe())
        root = ["--no-sandbox"] if os.geteuid() == 0 else []  # it does not start as root without
        # The browser reads from descriptor 3 and writes to 4.
        script = f'exec "$0" "$@" 3</dev/fd/{to_browser} 4>/dev/fd/{from_browser}'
        command = [FOUND, *FLAGS, *root, f"--user-data-dir={self._folder}", "about:blank"]
        self._process = programs.start(
            ["sh", "-c", script, *command],
            pass_fds=(to_browser, from_browser),
            stderr=subprocess.DEVNULL,
        )
        os.close(to_browser)
        os.close(from_browser)
        self._numbers = count(1)
        self._read = b""
        self._session = None
        self.exceptions = []  # of the page's code
        self.messages = []  # errors in the browser's log, such as a failed request
        targets = self.send("Target.getTargets")["targetInfos"]
        page = next(one["targetId"] for one in targets if one["type"] == "page")
        attached = self.send("Target.attachToTarget", targetId=page, flatten=True)
        self._session = attached["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.send(f"{domain}.enable")

    def close(self):
        os.close(self._out)  # it ends when nobody drives it
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            programs.kill(self._process)
        os.close(self._in)
        shutil.rmtree(self._folder, ignore_errors=True)

    # The protocol.

    def send(self, method, **parameters):
        """Send a command, and return its result."""
        number = next(self._numbers)
        order = {"id": number, "method": method, "params": parameters}
        if self._session is not None:
            order["sessionId"] = self._session
        os.write(self._out, json.dumps(order).encode() + b"\0")
        while True:
            answer = self._next()
            if answer.get("id") == number:
                assert "error" not in answer, (method, answer["error"])
                return answer["result"]

    def _next(self):
        while b"\0" not in self._read:
            part = os.read(self._in, 1 << 20)
            assert part, "the browser has ended"
            self._read += part
        text, _, self._read = self._read.partition(b"\0")
        message = json.loads(text)
        match message.get("method"):
            case "Runtime.exceptionThrown":
                self.exceptions.append(message["params"]["exceptionDetails"])
            case "Log.entryAdded" if message["params"]["entry"]["level"] == "error":
                self.messages.append(message["params"]["entry"])
        return message

    # The page.

    def open(self, address):
        self.send("Page.navigate", url=address)

    def run(self, expression):
        """Return the value of a JavaScript expression."""
        done = self.send(
            *("Runtime.evaluate",), expression=expression, returnByValue=True, awaitPromise=True
        )
        assert "exceptionDetails" not in done, (expression, done)
        return done["result"].get("value")

    def wait(self, expression):
        """Wait until an expression is true, and return its value."""
        deadline = time.monotonic() + WAIT
        while True:
            try:
                value = self.run(expression)
            except AssertionError:  # the page is being replaced
                value = None
            if value:
                return value
            assert not self.exceptions, self.exceptions
            if time.monotonic() > deadline:
                text = self.run("document.body?.innerText")
                raise AssertionError(f"never {expression}\n{text}\n{self.messages}")
            if select.select([self._in], [], [], POLL)[0]:  # something happens in the page
                self._next()

    def wait_text(self, text):
        """Wait until the page shows a text."""
        self.wait(f"document.body?.innerText.includes({json.dumps(text)})")

    def click(self, text, within="main, header, dialog", count=1):
        """Click the first link or button with this text once it is enabled; return its place."""
        find = (
            f"[...document.querySelectorAll({json.dumps(within)})]"
            ".flatMap((one) => [...one.querySelectorAll('a, button')])"
            f".find((one) => one.innerText.trim().startsWith({json.dumps(text)}))"
        )
        place = self.wait(
            f"(() => {{ const one = {find}; if (!one || one.disabled) return null;"
            " one.scrollIntoView({block: 'center', behavior: 'instant'});"
            " const box = one.getClientRects()[0];"  # a link may be broken over lines
            " return [box.x + box.width / 2, box.y + box.height / 2]; })()"
        )
        self.click_at(place, count)
        return place

    def click_at(self, place, count=1):
        """Click as a mouse does. ``count`` is 2 for the second half of a double click."""
        x, y = place
        for kind in ("mousePressed", "mouseReleased"):
            mouse = {"type": kind, "x": x, "y": y, "button": "left", "clickCount": count}
            self.send("Input.dispatchMouseEvent", **mouse)

    def press(self, key, text=None):
        """Press a key, such as "Tab" or "Enter"."""
        codes = {"Tab": 9, "Enter": 13}
        for kind in ("keyDown", "keyUp"):
            order = {"type": kind, "key": key, "windowsVirtualKeyCode": codes.get(key, 0)}
            if kind == "keyDown" and text is not None:
                order["text"] = text
            self.send("Input.dispatchKeyEvent", **order)

    def look(self, width=1400, height=900, scheme="light"):
        """Set the size of the screen and the colours that the user prefers."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self.send("Emulation.setDeviceMetricsOverride", **size)
        feature = {"name": "prefers-color-scheme", "value": scheme}
        self.send("Emulation.setEmulatedMedia", features=[feature])

    def picture(self, path):
        """Write a picture of the whole page."""
        data = self.send("Page.captureScreenshot", captureBeyondViewport=True)["data"]
        Path(path).write_bytes(base64.b64decode(data))
