"""A program that dies in C code says where."""

import signal

import pytest

from tests.across.docs.output import shows

SCANNER = """
import ctypes, os, resource, signal, sys, threading
import otpy

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

def read_damaged_page():
    for _ in range(int(os.getenv("THREADS", 0))):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    signal.raise_signal(signal.Signals[os.getenv("FAULT", "SIGSEGV")])

class Scanner(otpy.GenServer, every=60):
    def handle_tick(self, state):
        read_damaged_page()
        print("has survived", flush=True)

class GreenScanner(Scanner, green=True):
    pass

class AsyncScanner(Scanner):
    async def handle_tick(self, state):
        read_damaged_page()

thread, green, coroutine = [Scanner], [GreenScanner], [AsyncScanner]

if __name__ == "__main__":
    exec(sys.argv[1])
    otpy.run(thread)
"""
PLACE = " in read_damaged_page"


@pytest.fixture
def scanner(run, tmp_path):
    (tmp_path / "scanner.py").write_text(SCANNER)

    def start(*words, **options):
        return run(*words, fresh=True, PYTHONFAULTHANDLER="", PYTHONDEVMODE="", **options)

    return start


@pytest.mark.parametrize(
    ("name", "target"),
    [
        ("SIGSEGV", "thread"),
        ("SIGABRT", "green"),
        ("SIGBUS", "coroutine"),
        pytest.param("SIGFPE", "read_damaged_page", marks=pytest.mark.long),
        pytest.param("SIGILL", "thread", marks=pytest.mark.long),
    ],
)
def test_a_fatal_signal_shows_its_place_among_many_threads(scanner, name, target):
    program = scanner(f"scanner:{target}", FAULT=name, THREADS="110")
    assert program.end() == 128 + signal.Signals[name]
    assert PLACE in program.text
    assert program.lines[-1] == f"otpy run: the program was ended by {name}"
    if name == "SIGSEGV":
        shows("segfault", program.text)


@pytest.mark.long
def test_one_of_several_nodes_shows_it(scanner):
    program = scanner("scanner:thread", "--nodes", "2")
    program.until("read_damaged_page", "was ended by SIGSEGV and is started again")


def test_the_function_shows_it(scanner):
    program = scanner("pass", entry=("scanner.py",))
    assert program.end() == -signal.SIGSEGV
    assert PLACE in program.text


def test_a_handler_that_c_code_has_installed_stays(scanner):
    setup = "libc = ctypes.CDLL(None); libc.signal(signal.SIGSEGV, libc.getpid)"
    program = scanner(setup, entry=("scanner.py",))
    program.until("has survived")
    assert PLACE not in program.text


def test_an_abort_signal_that_the_script_handles_is_not_reported_as_fatal(scanner):
    setup = "signal.signal(signal.SIGABRT, lambda *_: None)"
    program = scanner(setup, entry=("scanner.py",), FAULT="SIGABRT")
    program.until("has survived")
    assert PLACE not in program.text


def test_a_program_with_a_closed_stderr_starts(scanner):
    program = scanner("shop:one", prefix=("sh", "-c", 'exec "$@" 2>&-', "sh"))
    program.until("begins one")
    assert program.end(signal.SIGTERM) == 0
