"""The nodes of two versions that are inspected."""

from tests.across.released.members import Member

OLD, NEW = "a@127.0.0.1", "b@127.0.0.1"


def folder_of(member: Member) -> str:
    return str(member.folder / "nodes")
