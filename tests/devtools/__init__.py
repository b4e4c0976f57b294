"""Programs that contributors run by hand. They are no tests."""
