"""What the children run in the rows of isolated servers. Both candidates import this module."""

import ctypes
import os
import time


def same(value):
    return value


def segfault(_):
    ctypes.string_at(0)


def cpu_time(_):
    return time.process_time()


def compute(count):
    total = 0
    for number in range(count):
        total += number * number
    return os.getpid()
