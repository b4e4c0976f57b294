"""The two forms in which a child specification stands in a horde's map.

The first has its fields by position. Its hash places the child, so all versions must compute the
same bytes. The second has the names of the fields, and is left out if it adds nothing.
"""

from otpy.behaviours.child_spec import ChildSpec
from otpy.distribution.codec import encode_released, encode_stored
from otpy.terms.errors import NotSendable


def stored_spec(spec: ChildSpec) -> bytes:
    """Return the bytes that place a child. Raises ``NotSendable``."""
    try:
        return encode_released(spec, "child specification")
    except NotSendable:
        return encode_stored(spec, "child specification")


def named_spec(spec: ChildSpec) -> bytes | None:
    """Return a specification with the names of fields; None if ``stored_spec`` says as much."""
    own = (spec.id, spec.start)
    try:
        if spec.backoff is None and encode_stored(own) == encode_released(own):
            return None
    except NotSendable:
        return None  # ``stored_spec`` has the names, or raises
    return encode_stored(spec, "child specification")
