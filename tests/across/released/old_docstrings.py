"""The docstrings of the latest release, for its tests, which run the examples in them.

``python old_docstrings.py`` prints the docstrings of the ``otpy`` that Python finds. As a plugin of
pytest, this module puts those of ``docstrings.json`` in place of the current ones.
"""

import json
from pathlib import Path
from pkgutil import resolve_name


def pytest_configure():
    for path, text in json.loads(Path("docstrings.json").read_text()).items():
        resolve_name(path).__doc__ = text


def with_examples():
    """Return the public docstrings that have a block of Python, by the path of their owner."""
    import surface

    modules = surface.public_modules()
    paths = [f"{path}:{name}" for path in modules for name in surface.listed(modules[path])]
    texts = {path: resolve_name(path).__doc__ or "" for path in (*modules, *paths)}
    return {path: text for path, text in texts.items() if "```" in text or "\n\n    " in text}


if __name__ == "__main__":
    print(json.dumps(with_examples()))
