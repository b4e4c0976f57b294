"""The processes of a node: mailboxes, signals, timers, names, executors."""
