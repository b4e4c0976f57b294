"""The fixtures that the tests of this folder get without an import."""

from tests.django.projects import project

__all__ = ["project"]
