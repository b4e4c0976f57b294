"""A person at the observer, in a browser."""

import json
from urllib.parse import urlencode

from tests.helpers.browser import Browser

HEADING = "document.querySelector('h1')?.innerText"


class Operator(Browser):
    def enter(self, observer):
        self.look(1280, 720)
        self.open(observer.link)
        self.wait_text("Busiest processes")

    def visit(self, page, **query):
        """Go to an address, without the cost of loading the scripts again."""
        address = json.dumps(f"{page}?{urlencode(query)}")
        self.run(f"history.pushState(null, '', {address}); dispatchEvent(new Event('popstate'))")
        self.wait("document.querySelector('main[aria-busy=false] h1') !== null")

    def search(self, text):
        self.type(".find input", text)
        self.press("Enter", "\r")

    def type(self, selector, text):
        field = f"document.querySelector({json.dumps(selector)})"
        self.wait(f"{field} !== null")
        self.run(f"{field}.focus()")
        self.send("Input.insertText", text=text)

    def wait_heading(self, text):
        self.wait(f"{HEADING}?.startsWith({json.dumps(text)})")

    def confirm(self, button, result):
        """Take an action, wait for the dialog to report the result, and close the dialog."""
        self.click(button, "main")
        self.click(button.split()[0].rstrip("…"), "dialog")
        self.wait(f"document.querySelector('dialog').innerText.includes({json.dumps(result)})")
        self.click("Close", "dialog")

    def text(self, selector="main"):
        return self.run(f"document.querySelector({json.dumps(selector)}).innerText")
