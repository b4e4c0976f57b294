"""Numbers that are never given twice, because the database refuses a former leader."""
