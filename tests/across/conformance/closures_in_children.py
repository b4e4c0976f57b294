"""Turns ``closures`` on for good, in a fork server and so in its children."""

from otpy._distribution.codec import packing
from tests.across.conformance.closures import PACKERS

packing._PACKERS.update(PACKERS)
