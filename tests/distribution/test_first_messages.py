"""The first message of a kind may be read by several threads at once."""

import subprocess
import sys

# The annotation of ``Inner`` lets a second thread convert while ``Outer`` is analysed.
PROGRAM = """
import threading, msgspec
from otpy.terms.typed_decoding import converter

def meanwhile():
    if others:
        other = others.pop()
        other.start()
        other.join()
    return int

class Inner(msgspec.Struct, array_like=True):
    number: "meanwhile()"

class Outer(msgspec.Struct, array_like=True):
    inner: Inner

others = []
convert = converter(Outer)
others.append(threading.Thread(target=convert, args=([[1]],)))
assert convert([[2]]) == Outer(Inner(2))
assert others, "the class was analysed at its first use"
"""


def test_a_converter_has_analysed_its_class_before_the_first_use():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
