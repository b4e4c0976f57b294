"""Tests that cross the subjects of otpy. docs/tests.md says what each folder asks."""
