"""The pages show an isolated server with what its OS process uses."""

from tests.peer import servers


def test_the_tree_and_the_processes_show_the_os_process(page, observe, cluster):
    nodes = cluster(1, modules=[servers])
    nodes.start_all([(servers.Named, "ocr")])
    child = nodes.call("a", servers.ask, "ocr", servers.os_pid)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("Busiest processes")
    page.click("Tree", "nav")
    page.wait_text(f"OS process {child}: ")
    page.click("Processes", "nav")
    page.wait(f"document.querySelector('table')?.innerText.includes('OS process {child}: ')")
