"""The pages of a cluster whose nodes have the names that ``otpy run`` gives them."""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import otpy
from otpy.observer.pages import PAGES
from tests.observer.running import Running

pytestmark = pytest.mark.second_tier

COOKIE = "a cookie for the tests of the webshop"
NAMES = [f"webshop-{4194301 + number}" for number in range(3)]  # the longest pids of Linux
FAILING = "tests.observer.webshop:synchronize_supplier_prices"
# The elements that are cut off, must be scrolled sideways or reach beyond the screen, the pids that
# are broken over lines, and the texts of the drawing of the nodes that run into each other.
MISFITS = """(() => {
  const all = (selector) => [...document.querySelectorAll(selector)].filter((one) => one.getClientRects().length);
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom - 3 && b.top < a.bottom - 3;
  const texts = all(".mesh text").filter((one) => one.textContent);
  return [
    ...all("header *, main *").filter((one) => one.getBoundingClientRect().right > WIDTH + 1
      || ((getComputedStyle(one).overflowX !== "visible" && !one.matches("input, select, svg") || one.matches("td")) && one.scrollWidth > one.clientWidth + 1)),
    ...all(".pid").filter((one) => one.getClientRects().length > 1 || one.getBoundingClientRect().height > 24),
    ...texts.filter((one) => texts.some((other) => other !== one && meet(one.getBoundingClientRect(), other.getBoundingClientRect()))),
  ].map((one) => one.outerHTML.slice(0, 120));
})()"""  # noqa: E501


@pytest.fixture(scope="module")
def webshop(tmp_path_factory):
    """The observer of three nodes, with the action "cron"."""
    folder = tmp_path_factory.mktemp("webshop")
    environment = {
        **os.environ,
        "PYTHONPATH": str(Path(otpy.__file__).parents[1]),
        "LEDGER": f"sqlite:///{folder}/cron.db",
        "OTPY_COOKIE": COOKIE,
        "TMPDIR": str(folder),
        "XDG_RUNTIME_DIR": "",
    }
    command = [sys.executable, "-m", "otpy", "run", "tests.observer.webshop:children", "--name"]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    programs = [subprocess.Popen([*command, name], env=environment, **quiet) for name in NAMES]
    observer = None
    try:
        observer = Running(
            SimpleNamespace(nodes=(), cookie=COOKIE), folder, "--allow", "cron,stop,log-level"
        )
        observer.enter()
        observer.until(
            "cron", lambda page: len(entries(page).get(FAILING, {}).get("nodes", ())) == 3
        )
        yield observer
    finally:
        for program in programs:
            program.kill()
            program.wait()
        if observer is not None:
            observer.close()


def entries(page):
    return {one["name"]: one for one in page["items"]}


def test_the_cron_page_has_health_durations_and_errors(webshop):
    def is_complete(page):
        return len(page["items"]) == 5 and entries(page)[FAILING]["health"] == "failing"

    found = entries(webshop.until("cron", is_complete)["page"])
    assert list(found)[:2] == ["export-tenant-17", FAILING]
    assert found["export-tenant-17"]["health"] == "no job"
    assert found[FAILING]["error"].endswith("answered 502")
    assert any(run["state"] == "failed" and run["seconds"] > 0.01 for run in found[FAILING]["runs"])
    assert found["payment-reminder-1042"]["job"].endswith(":send_payment_reminder(1042, 'de')")
    filtered = webshop.until("cron", lambda page: page["items"], match="reminder")["page"]
    assert list(entries(filtered)) == ["payment-reminder-1042"]


def test_an_action_on_an_unknown_entry_says_so(webshop):
    order = {"node": f"{NAMES[0]}@127.0.0.1", "cron": "otpy_cron", "entry": "repor", "how": "run"}
    assert "no entry 'repor'; expected one such as report" in webshop.act("cron", **order)[1]
    assert "expected one of run, pause" in webshop.act("cron", **order | {"how": "drop"})[1]


def test_an_entry_is_run_paused_and_resumed_in_the_browser(page, webshop):
    page.look()
    page.open(webshop.link)
    page.click("Cron", "nav")
    page.click("report", "main table")
    page.wait_text("In the crontab of")
    for action, shown in (("Run now", "done"), ("Pause", "‖ paused"), ("Resume", "● ok")):
        page.click(f"{action}…")
        page.click(action, "dialog")
        page.wait_text("Done.")
        page.click("Close", "dialog")
        page.wait_text(shown)
    assert page.run("document.querySelectorAll('.bars .done rect').length") >= 1
    assert page.messages == []


def test_each_page_fits_the_names_of_the_nodes(page, webshop):
    page.open(webshop.link)
    page.wait(f"document.querySelector('.mesh')?.textContent.includes('{NAMES[2]}')")
    root = webshop.link.partition("?")[0]
    details = [
        f"cron?of={FAILING}",
        "process?of=inventory_reservations",
        "process?of=payment_gateway_relay",
    ]
    for number, path in enumerate([*PAGES, *details]):
        page.run("document.querySelector('main').replaceChildren()")
        page.open(f"{root}{path}")
        page.wait("document.querySelector('h1') !== null")
        for width in (1440, 390):
            page.look(width)
            if folder := os.environ.get("OTPY_SCREENSHOTS"):
                page.picture(f"{folder}/{width}-{number}.png")
            assert page.run(MISFITS.replace("WIDTH", str(width))) == [], (path, width)
