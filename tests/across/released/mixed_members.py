"""What ``test_raft_members.py`` has its nodes do, in any version that has Raft."""

from otpy import At, global_, ra, self_pid
from otpy.testing import eventually

CLUSTER = "sizes"


class Sizes(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + len(command), state + len(command)


def start(folder, nodes=None):
    """Start ``ra``; with ``nodes``, by a specification."""
    options = {"clusters": [ra.ClusterSpec(CLUSTER, Sizes, nodes)]} if nodes else {}
    ra.start(folder, timings=ra.Timings(election=1.5), **options)


def found(nodes):
    ra.start_cluster(CLUSTER, Sizes, nodes, timeout=30.0)


def patiently(function, *args, **options):
    """Call until the cluster does not refuse any more."""

    def attempt():
        try:
            return [function(*args, **options)]
        except ra.NotDone as error:
            raise AssertionError(error) from None

    return eventually(attempt, 40.0)[0]


def add(size):
    options = {"timeout": 30.0, "reply_from": "local"}
    return patiently(ra.process_command, CLUSTER, bytes(size), **options).reply


def make_leader(node):
    def leads():
        if patiently(ra.members, CLUSTER)[1] == node:
            return True
        try:
            ra.transfer_leadership(CLUSTER, node)
        except ra.RaftError:
            return False

    eventually(leads, 40.0)


def await_voters(count):
    def voters():
        found = patiently(ra.members_info, CLUSTER).values()
        return sum(one["status"] == "voter" and "role" in one for one in found)

    eventually(lambda: voters() == count, 40.0)


def replace(node):
    ra.replace_member(CLUSTER, node, timeout=30.0)
    await_voters(3)


def leave_by_force_and_return(node):
    ra.leave_and_delete_server(CLUSTER, node, force=True, timeout=30.0)
    ra.add_member(CLUSTER, node, timeout=30.0)
    await_voters(3)


def remove_without(node, stopped):
    """Return why a removal is refused while another member is stopped."""
    ra.stop_server(At(CLUSTER, stopped))
    try:
        ra.remove_member(CLUSTER, node, timeout=30.0)
    except ra.NotDone as error:
        return str(error)
    finally:
        ra.restart_server(At(CLUSTER, stopped))
    return None


def token():
    """Hold a name by a lease of this node alone, and return its token."""
    me = self_pid()
    eventually(lambda: global_.register_name("name", me, quorum=[me.node]), 30.0)
    return int(global_.lease("name").token)
