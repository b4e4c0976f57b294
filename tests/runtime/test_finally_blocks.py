"""The lines of ``finally`` blocks are found in the bytecode, and no others."""

from otpy._runtime._watch.finally_blocks import finally_lines

SOURCE = """
def run(work, lock):
    try:
        while True:
            try:
                work()
            except (OSError, work.error):
                for _ in work:
                    work()
            except:
                work()
            else:
                work()
            finally:
                work()  # finally
    finally:
        for _ in work:  # finally
            try:  # finally, but without an instruction that can raise
                with lock:  # finally
                    work()  # finally
            except OSError:  # finally
                work()  # finally

def grouped(work, lock):
    with lock:
        try:
            work()
        except* OSError:
            work()
    try:
        work()
    except OSError as error:
        work(error)
    try:
        return work()
    finally:
        work()  # finally
"""


def test_exactly_the_lines_of_finally_blocks_are_found():
    functions = {}
    exec(SOURCE, functions)
    found = {
        line for name in ("run", "grouped") for line in finally_lines(functions[name].__code__)
    }
    lines = enumerate(SOURCE.splitlines(), 1)
    assert found - {18} == {number for number, line in lines if line.endswith("# finally")}
