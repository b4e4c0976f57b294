"""The fixtures that the tests of this folder get without an import."""

from tests.django.projects import database_servers, project

__all__ = ["database_servers", "project"]
