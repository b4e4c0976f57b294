"""The pages in a browser, as a person uses them."""

import signal

import pytest

from otpy.observer._pages import PAGES
from otpy.testing import eventually
from tests.observer import shop


@pytest.fixture
def opened(page, observer):
    page.look()
    page.open(observer.link)
    page.wait_text("Busiest processes")
    return page


def test_obs_04_each_page_is_a_click_away(opened):
    assert opened.run("location.search") == ""  # the token has gone
    for name, heading in (
        ("Processes", "Processes"),
        ("Tree", "Supervision tree"),
        ("Names", "Names"),
        ("Events", "Events"),
        ("Cron", "Cron"),
    ):
        opened.click(name, "nav")
        opened.wait(f"document.querySelector('h1')?.innerText === '{heading}'")
        assert opened.run("location.pathname") == f"/{name.lower()}"
        assert opened.run("document.querySelector('[aria-current=page]').innerText") == name
        if name == "Cron":
            opened.wait_text("0 9 * * *")
    opened.click("Names", "nav")
    opened.wait_text("CacheWarmer")
    opened.click("", "main table")  # its holder
    opened.wait_text("Messages")
    assert opened.run("location.pathname") == "/process"
    opened.run("history.back()")
    opened.wait("document.querySelector('h1')?.innerText === 'Names'")
    assert opened.messages == []


def test_obs_04_an_address_shows_the_same_to_a_colleague(page, observer):
    page.open(observer.link)
    page.wait_text("Busiest processes")
    root = observer.link.partition("?")[0]
    page.open(f"{root}processes?sort=name&match=orders&node=b%40127.0.0.1")
    page.wait("document.querySelectorAll('tbody tr').length === 2")
    assert page.run("document.querySelector('.filter').value") == "orders"
    assert page.run("document.querySelector('.pick [aria-pressed=true]').innerText") == "b"
    assert page.run("document.querySelector('[aria-sort=ascending]').innerText") == "Name ↑"
    page.click("Class")
    page.wait("document.querySelector('[aria-sort=ascending]').innerText === 'Class ↑'")
    assert "sort=class" in page.run("location.search")


def test_obs_08_old_figures_are_grey_until_the_observer_is_back(page, observe, two):
    one = observe(two)
    page.open(one.link)
    page.wait_text("● live")
    page.run("window.kept = true")
    one.process.send_signal(signal.SIGINT)
    one.process.wait(30)
    page.wait_text("✕ old since")
    assert page.run("getComputedStyle(document.querySelector('main section')).opacity") == "0.5"
    observe(two, port=one.port)
    page.wait_text("● live")
    assert page.run("window.kept")  # it was not loaded again
    assert page.run("getComputedStyle(document.querySelector('main section')).opacity") == "1"


def test_obs_12_markup_in_names_and_states_is_text(opened, two):
    opened.click("Processes", "nav")
    opened.wait_text(shop.MARKUP)
    pid = two.call("a", shop.pid_of, shop.MARKUP)
    opened.run(f"document.querySelector('[title=\"{pid}\"]').click()")
    opened.wait_text("'html': ")
    assert opened.run("document.querySelectorAll('main img').length") == 0
    assert "broken" not in opened.run("document.title").replace(shop.MARKUP, "")


@pytest.mark.long
def test_obs_13_the_keyboard_is_enough(opened):
    opened.press("/", "/")
    assert opened.run("document.activeElement.name") == "of"
    opened.send("Input.insertText", text="orders")
    opened.press("Enter", "\r")
    opened.wait_text("2 processes fit orders")
    opened.run("document.querySelector('main').focus()")
    opened.press("Tab")
    assert opened.run("document.activeElement.matches('main a.pid')")
    opened.press("Enter", "\r")
    opened.wait_text("Traps exits")


@pytest.mark.long
def test_obs_13_a_telephone_shows_each_page_at_its_width(opened, observer):
    opened.look(390, 844, "dark")
    for name in PAGES:
        opened.open(f"{observer.link.partition('?')[0]}{name}?of=orders")
        opened.wait(f"location.pathname === '/{name}' && document.querySelector('h1') !== null")
        assert opened.run("document.documentElement.scrollWidth") <= 390, name
        assert opened.run("getComputedStyle(document.body).backgroundColor") == "rgb(18, 21, 24)"


def test_obs_06_a_hidden_tab_closes_its_stream(opened, two):
    """Emulates what a browser does to a tab in the background."""
    two.call("a", shop.count_questions)
    eventually(lambda: two.call("a", shop.questions))
    opened.run(
        "Object.defineProperty(document, 'hidden', {value: true, configurable: true});"
        "document.dispatchEvent(new Event('visibilitychange'))"
    )
    eventually(lambda: shop.quiet(two, "a"))
    opened.run("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))")
    eventually(lambda: two.call("a", shop.questions))


def test_obs_02_an_action_is_asked_for_twice(page, observe, two):
    one = observe(two, "--allow", "stop,trace")
    pid = two.call("b", shop.pid_of, "orders")
    page.look()
    page.open(one.link)
    page.wait_text("Busiest processes")
    page.open(f"{one.link.partition('?')[0]}process?of={pid}")
    page.click("Stop…")
    page.wait("document.querySelector('dialog').open")
    page.click("Cancel", "dialog")
    page.wait("!document.querySelector('dialog').open")
    assert two.call("b", shop.pid_of, "orders") == pid
    page.click("Trace…")
    page.click("Trace it", "dialog")
    eventually(lambda: two.call("b", shop.is_traced, "orders"))
    two.call("b", shop.ask, "orders", "gold")
    page.wait_text("reply")
    page.click("Stop the trace")
    eventually(lambda: not two.call("b", shop.is_traced, "orders"))
    page.click("Stop…")
    page.click("Stop it", "dialog")
    page.wait_text("Done.")
    eventually(lambda: two.call("b", shop.pid_of, "orders") != pid)
    page.click("Close", "dialog")
    page.wait_text("It has ended.")
    assert page.messages == []
