"""The defaults of options that several functions take. Each constant has its option's name."""

from typing import Final

# Supervisors.

AUTO_SHUTDOWN: Final = "never"
MAX_RESTARTS: Final = 3  # within ``MAX_SECONDS``, before a supervisor gives up
# The period, in seconds, in which a supervisor counts the restarts of its children.
MAX_SECONDS: Final = 5.0

# Nodes.

AUTO_CONNECT: Final = "always"
GREEN_LIMIT: Final = 5.0  # seconds for which a green process may block its scheduler
LEASE_TIME: Final = 5.0  # seconds
# How many global names may be registered in a minute before the node warns.
NAMES_PER_MINUTE: Final = 600
NET_TICKTIME: Final = 10.0  # seconds of silence before a peer counts as down
# Seconds for which a killed process keeps its global names while its code still runs.
ORPHAN_GRACE: Final = 5.0
PREVENT_OVERLAPPING_PARTITIONS: Final = True
# The GIL's switch interval under ``otpy run``, in seconds. With a shorter interval, the timeouts of
# dozens of waiting threads would use up a core.
SWITCH_INTERVAL: Final = 0.0005
SYNC_NODES_TIMEOUT: Final = 2.0  # seconds for which a new node waits for nodes that do not answer

# The value of OTPY_CLUSTER under pytest. otpy treats the variable as unset then. The value is also
# harmless if a program reads the variable and passes it as ``cluster=``.
NO_CLUSTER_IN_TESTS: Final = "sqlite://?ignored-in-tests"
