"""The limits of the operating system, and what a user can do about each."""

import errno

NO_THREAD = "can't start new thread"  # Python's message for a thread that the system has refused
MORE_PROCESSES = "raise the limit of processes (ulimit -u, or pids.max of the container)"
REMEDIES: dict[int | None, str] = {
    errno.EMFILE: "raise the limit of open files (ulimit -n)",
    errno.ENFILE: "raise the system's limit of open files",
    errno.EAGAIN: MORE_PROCESSES,
    errno.ENOMEM: "the machine lacks memory",
}


def with_remedy(error: Exception) -> str:
    if isinstance(error, OSError):
        remedy = REMEDIES.get(error.errno)
    else:
        remedy = MORE_PROCESSES if NO_THREAD in str(error) else None
    return f"{error}; {remedy}" if remedy else str(error)
