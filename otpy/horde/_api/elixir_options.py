"""The options of Elixir's Horde that otpy refuses, and what to write instead."""

from otpy._behaviours.child_spec import UnknownOption
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import is_mapping

INSTEAD = {
    "delta_crdt_options": "leave it out, because otpy has no interval of synchronization to tune",
    "distribution_strategy": 'write distribution="hash" for UniformDistribution, "least_loaded" '
    "for UniformRandomDistribution or a function for your own, and quorum=[node names] for "
    "UniformQuorumDistribution",
    "extra_arguments": "put them into the argument of each child",
    "shutdown": "write supervisor.child_spec(child, shutdown=seconds)",
}


def check_ported(what: str, options: object) -> None:
    for key, advice in INSTEAD.items():
        if is_mapping(options) and key in options:
            raise UnknownOption(f"{what} has no option {key!r}; {advice}")


def check_members(members: object) -> None:
    if members != "auto":
        raise BadArgument(
            f"members={shown(members)}; expected 'auto', because every connected node that runs "
            "the same name is a member. To keep the children on certain nodes, call "
            "horde.dynamic_supervisor.set_members(name, nodes) once"
        )
