"""Tests of the helpers and the tools that the other tests rely on."""
