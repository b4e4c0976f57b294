"""The pages show the OS processes of isolated servers and commands."""

from otpy import Command, election, supervisor
from otpy.testing import eventually
from tests.peer import servers
from tests.peer.stoppers import Journal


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


def test_the_pages_show_a_command_and_a_leader_outside_the_cluster(
    start_supervised, page, observe, cluster, tmp_path
):
    journal, leads = Journal(tmp_path / "journal"), election.in_database("job", tmp_path / "db")
    elected = supervisor.child_spec((Command, ["sleep", "600"]), election=leads)
    start_supervised(elected)
    eventually(lambda: election.leader(leads))
    script = 'echo "ready $$" >> "$1"; exec sleep 600'
    nodes = cluster(1)
    nodes.start_all(
        [elected, (Command, ["sh", "-c", script, "--token=hunter2", str(journal.path)])]
    )
    (program,) = eventually(journal.pids)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("All is well")
    page.click("Tree", "nav")
    page.wait_text("--token=***")
    page.wait_text(f"OS process {program}: ")
    page.click("Names", "nav")
    page.wait_text("elsewhere")
