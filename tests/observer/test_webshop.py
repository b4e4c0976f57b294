"""The pages of a cluster whose nodes have long names, as those in production do."""

import os
from contextlib import ExitStack
from pprint import pformat
from types import SimpleNamespace

import pytest

from otpy.observer._pages import BUSIEST_SHOWN, PAGES
from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.observer.running import PRELOAD, Running
from tests.observer.webshop import ORDER
from tests.tools.running import home_in

COOKIE = "a cookie for the tests of the webshop"
NAMES = [f"webshop-checkout-7d9f8b6c5d-x2k4{end}" for end in "pqr"]  # as Kubernetes names pods
LAPTOPS = (1440, 1261, 1009)  # pixels: wide, the least for two columns, 1,024 less a scroll bar
TABLETS = (890, 721)
FAILING = "tests.observer.webshop:synchronize_supplier_prices"
# The elements that are cut off, must be scrolled sideways or reach beyond the screen, the pids that
# are broken over lines, the cells of a tree that are out of line with the first row, and the texts
# of the drawing of the nodes that run into each other.
MISFITS = """(() => {
  const all = (selector) => [...document.querySelectorAll(selector)].filter((one) => one.getClientRects().length);
  const meet = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom - 3 && b.top < a.bottom - 3;
  const texts = all(".mesh text").filter((one) => one.textContent);
  return [
    ...all("header *, main *").filter((one) => one.getBoundingClientRect().right > WIDTH + 1
      || ((getComputedStyle(one).overflowX !== "visible" && !one.matches("input, select, svg") || one.matches("td")) && one.scrollWidth > one.clientWidth + 1)),
    ...all(".pid").filter((one) => one.getClientRects().length > 1 || one.getBoundingClientRect().height > 24),
    ...[2, 3].flatMap((column) => all(`.row > :nth-child(${column})`).filter((one, _, [first]) => WIDTH > 720 && Math.abs(one.getBoundingClientRect().left - first.getBoundingClientRect().left) > 1)),
    ...texts.filter((one) => texts.some((other) => other !== one && meet(one.getBoundingClientRect(), other.getBoundingClientRect()))),
  ].map((one) => one.outerHTML.slice(0, 120));
})()"""  # noqa: E501


@pytest.fixture(scope="module")
def webshop(tmp_path_factory):
    """The observer of three nodes, with the action "cron"."""
    folder = tmp_path_factory.mktemp("webshop")
    env = home_in(folder, LEDGER=f"sqlite:///{folder}/cron.db", OTPY_COOKIE=COOKIE)
    command = [PYTHON, "-m", "otpy", "run", "tests.observer.webshop:children", "--name"]
    options = {"preload": PRELOAD, "cwd": ROOT, "env": env, "log": folder / "log"}
    with ExitStack() as stack:
        for name in NAMES:
            stack.enter_context(programs.running([*command, name], **options))
        cluster = SimpleNamespace(nodes=(), cookie=COOKIE)
        observer = stack.enter_context(Running(cluster, folder, "--allow", "cron,stop,log-level"))
        observer.enter()
        observer.until(
            "cron", lambda page: len(entries(page).get(FAILING, {}).get("nodes", ())) == 3
        )
        yield observer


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


def test_the_lists_hide_the_processes_of_otpy_until_they_are_asked_for(page, webshop):
    column = "[...document.querySelectorAll('td[data-label=Class]')].map((one) => one.innerText)"

    def owners():
        return {name.rpartition(".")[0] for name in page.wait(column)}

    page.look()
    page.open(webshop.link)
    assert owners() == {"tests.observer.webshop"}
    assert len(page.run(column)) == BUSIEST_SHOWN
    page.click("Processes", "nav")
    page.wait_text("webshop.charge_credit_card_with_provider")
    page.wait_text("webshop.SubscriptionRenewalOrder")
    assert owners() == {"tests.observer.webshop"}
    page.click("Show otpy's own")
    page.wait(f"{column}.includes('Cron')")
    page.click("Hide otpy's own")
    page.wait(f"!{column}.includes('Cron')")


def test_the_route_of_the_processes_hides_nothing_by_itself(webshop):
    found = next(webshop.stream("processes"))["page"]
    assert "Cron" in [row["class"] for row in found["items"]]
    assert "hidden" not in found


def test_each_page_fits_the_names_of_the_nodes(page, webshop):
    page.open(webshop.link)
    page.wait_text(NAMES[2])
    root = webshop.link.partition("?")[0]
    details = [
        f"cron?of={FAILING}",
        "process?of=inventory_reservations",
        "process?of=payment_gateway_relay",
        f"process?of={ORDER}",
        "processes?internal=show",
    ]
    misfits = {}
    for number, path in enumerate([*PAGES, *details]):
        page.run("document.querySelector('main').replaceChildren()")
        page.open(f"{root}{path}")
        page.wait("document.querySelector('h1') !== null")
        for width in (*LAPTOPS, *TABLETS, 390):
            page.look(width)
            if folder := os.environ.get("OTPY_SCREENSHOTS"):
                page.picture(f"{folder}/{width}-{number}.png")
            if found := page.run(MISFITS.replace("WIDTH", str(width))):
                misfits[path, width] = found[0]
    assert not misfits, pformat(misfits)


def test_a_long_duration_fits_beside_the_last_runs(page, webshop):
    page.open(webshop.link)
    page.wait_text(NAMES[2])
    page.open(f"{webshop.link.partition('?')[0]}cron")
    page.wait("document.querySelector('.runs') !== null")
    lengthen = "document.querySelector('.runs').lastChild.textContent = '59 min 59 s';"
    for width in (*TABLETS, 390):
        page.look(width)
        assert page.run(lengthen + MISFITS.replace("WIDTH", str(width))) == []
