"""Sample terms in Erlang's external format."""

from struct import pack

from otpy.beam._machines import etf
from otpy.beam._machines.etf import (
    MapPairs,
    encode,
)
from otpy.terms.atom import Atom
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref

SAMPLES = [
    encode(value)
    for value in (
        [1, -1, 300, 2**70, -(2**3000), 1.5, Atom("ok"), None, True],
        ("text", b"\xff\0", [1, 2], {"a": [1], Atom("b"): {1: 2}}, ()),
        {MapPairs([(1, 2), (1.0, 3)]): Pid(0, "a@b", 3, 1 << 40)},
        [Ref(3, "a@b", 3, 1 << 40), etf.Port(Atom("a@b"), 1 << 40, 2), At("name", "a@b")],
        (etf.ImproperList((1, 2), 3), etf.BitString(b"\xa0", 3), Atom("é" * 200)),
        etf.ExternalFun(Atom("m"), Atom("f"), 2),
    )
]
_REST = pack(">B16sII", 1, b"digest", 0, 1) + b"w\1ma\0b\0\0\0\1" + encode(Pid(0, "a@b", 1, 1))[1:]
FUN = b"\x83p" + pack(">I", len(_REST) + 6) + _REST + b"a\7"  # fn x -> x + y end, with y = 7
