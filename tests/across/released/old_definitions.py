"""``python old_definitions.py PAGE...`` executes the definitions in the pages' blocks of Python.

Most blocks are fragments that cannot run as programs. But otpy checks a class when it is defined,
so a fragment's imports, functions and classes can still be tried. No other statement is executed,
because it might connect to the hosts that a page has made up.

It prints the error of each definition, or None, as JSON.
"""

import ast
import json
import re
import sys
import textwrap
from pathlib import Path
from types import ModuleType

BLOCK = re.compile(r"^( *)```python.*\n((?:.*\n)*?)\1```", re.MULTILINE)
ASSUMED = "from dataclasses import *\nfrom datetime import timedelta\nfrom otpy import *"
DEFINITIONS = (ast.Import, ast.ImportFrom, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


def definitions(block):
    """Yield the definitions of a block. A method that stands alone gets a server's class."""
    try:
        statements = ast.parse(textwrap.dedent(block)).body
    except SyntaxError:
        return  # such as a signature in the reference
    for statement in statements:
        if isinstance(statement, DEFINITIONS):
            code = ast.unparse(statement)
            if re.search(r"^(async )?def \w+\(self\b", code, re.MULTILINE):
                code = f"class Server(GenServer):\n{textwrap.indent(code, '    ')}"
            yield code


def errors_of(page):
    """Yield each definition of a page with its error. Later ones may use the earlier ones."""
    module = sys.modules["page"] = ModuleType("page")
    exec(ASSUMED, vars(module))
    blocks = BLOCK.findall(page.read_text())
    for number, code in enumerate(code for _, block in blocks for code in definitions(block)):
        file = Path(f"{page.stem}_{number}.py")  # otpy reads the source of some functions
        file.write_text(code)
        try:
            exec(compile(code, file, "exec"), vars(module))
        except Exception as error:  # noqa: BLE001 - the test compares the errors of two versions
            yield code, repr(error)
        else:
            yield code, None


if __name__ == "__main__":
    pages = map(Path, sys.argv[1:])
    print(json.dumps([(str(page), *found) for page in pages for found in errors_of(page)]))
