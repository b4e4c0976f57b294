"""The pages show the children of a horde with their keys."""

from otpy import GenServer, Reply, horde


class Room(GenServer, green=True):
    def handle_call(self, request, from_, state):
        return Reply(None)


def test_the_tree_and_the_processes_show_keys(page, observe, cluster):
    nodes = cluster(1, modules=[__name__])
    nodes.start_all([horde.child_spec(name="rooms")])
    nodes.call("a", horde.call, "rooms", (Room, "garden"), None)
    page.look()
    page.open(observe(nodes).link)
    page.wait_text("Busiest processes")
    page.click("Tree", "nav")
    page.wait_text("Room garden")
    page.click("Processes", "nav")
    page.wait("[...document.querySelectorAll('table b')].some((b) => b.innerText === 'garden')")
