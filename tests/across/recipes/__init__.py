"""The recipes of the manual, checked by the programs for which they are written."""
