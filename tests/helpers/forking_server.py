"""The program behind ``forking.py``: it imports some modules, and forks on each request.

It needs only the standard library, so that it also serves the releases of otpy.
"""

import contextlib
import fcntl
import functools
import gc
import hashlib
import importlib
import json
import os
import runpy
import socket
import sys
import termios
import types


def serve(control):
    """Fork for each request, until the tests end. Only a forked program returns, with its words."""
    control.sendall(b"!")  # the imports are done
    while descriptors := socket.recv_fds(control, 1, 4)[1]:
        control.sendall(b"!")
        *streams, status = descriptors
        with open(status, closefd=False) as lines:
            request = json.loads(lines.readline())
        if request["cookie"]:
            importlib.import_module("otpy._distribution.cookie").secret_key(request["cookie"])
        gc.freeze()  # a collection in the program would copy the memory that it shares
        if os.fork() == 0:
            control.close()
            if host := request["namespaces_of"]:
                enter_namespaces(host)
            if pid := os.fork():
                if host:  # the program knows only the pid that it has inside
                    os.write(status, pid.to_bytes(4))
                watch(pid, streams, status)
            if request["session"]:
                os.setsid()
            if not host:
                os.write(status, os.getpid().to_bytes(4))
            os.close(status)
            adopt(request, streams)
            return request["words"]
        for descriptor in descriptors:
            os.close(descriptor)
        reap()
    os._exit(0)


def enter_namespaces(pid):
    for kind in ("net", "pid", "ipc", "mnt"):  # the last one replaces /proc
        with open(f"/proc/{pid}/ns/{kind}") as namespace:
            os.setns(namespace)


def reap():
    """Collect the watching processes that have ended."""
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        pass


def watch(pid, streams, status):
    """Be the parent of a program: report its exit code, and end."""
    try:
        for descriptor in streams:
            os.close(descriptor)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        os.write(status, code.to_bytes(4, signed=True))
    finally:
        os._exit(0)


def adopt(request, streams):
    """Take the standard streams, working directory and environment of a request."""
    for number, descriptor in enumerate(streams):
        os.dup2(descriptor, number)
        os.close(descriptor)
    if request["session"] and os.isatty(0):
        with contextlib.suppress(PermissionError):  # the terminal may belong to pytest's session
            fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    sys.stdout.reconfigure(line_buffering=os.isatty(1))
    os.chdir(request["cwd"])
    os.environ.clear()
    os.environ.update(request["env"])


def run(option, target, *arguments):
    """Do what Python does for ``-c TARGET`` or ``-m TARGET``."""
    sys.argv[:] = [option, *arguments]
    sys.orig_argv[1:] = [option, target, *arguments]
    if not os.environ.get("PYTHONSAFEPATH"):
        sys.path.insert(0, os.getcwd())
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    if option == "-m":
        runpy._run_module_as_main(target)  # run_module would take __main__ away before the exit
    else:
        assert option == "-c", f"{option} needs a new interpreter"
        exec(compile(target, "<string>", "exec"), vars(main))


def run_script(path, *arguments):
    """Do what Python does for the path of a script."""
    sys.argv[:] = sys.orig_argv[1:] = [path, *arguments]
    path = os.path.abspath(path)
    if not os.environ.get("PYTHONSAFEPATH"):
        sys.path.insert(0, os.path.dirname(path))
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    main.__file__ = path
    with open(path, "rb") as file:
        code = compile(file.read(), path, "exec")
    exec(code, vars(main))


if __name__ == "__main__":
    hashlib.scrypt = functools.cache(hashlib.scrypt)
    for module in sys.argv[2:]:
        importlib.import_module(module)
    words = serve(socket.socket(fileno=int(sys.argv[1])))
    (run if words[0].startswith("-") else run_script)(*words)
