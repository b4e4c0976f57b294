"""Searches in the text of the code and the manual. CI runs them before all other tests."""
