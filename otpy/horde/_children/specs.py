"""The two encodings of a child specification in a horde's replicated map.

The first encoding stores fields by position. Its hash decides the child's node, so all releases
must produce the same bytes. The second includes the field names, and is left out if it adds
nothing.
"""

from otpy._behaviours.child_spec import ChildSpec
from otpy._distribution.codec import encode_hashed, encode_released, encode_stored
from otpy.terms.errors import NotSendable


def stored_spec(spec: ChildSpec) -> bytes:
    """Return the encoding whose hash decides a child's node. Raises ``NotSendable``."""
    try:
        return encode_released(spec, "child specification")
    except NotSendable:
        return encode_hashed(spec, "child specification", is_whole=False)


def named_spec(spec: ChildSpec) -> bytes | None:
    """Return the encoding with field names, or None if it adds nothing to ``stored_spec``."""
    own = (spec.id, spec.start)
    try:
        if spec.backoff is None and encode_stored(own) == encode_released(own):
            return None
    except NotSendable:
        return None  # in this case ``stored_spec`` includes the field names itself, or raises
    return encode_stored(spec, "child specification")
