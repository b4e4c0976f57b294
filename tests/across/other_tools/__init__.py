"""otpy beside the tools that users run in the same program."""
