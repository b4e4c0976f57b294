"""Versions of one class, in each kind of data class."""

import importlib.util

from tests.distribution.releases import release

HEADS = {
    "dataclass": "@dataclass\nclass {}:",
    "frozen": "@dataclass(frozen=True, slots=True)\nclass {}:",
    "struct": "class {}(msgspec.Struct):",
    "keywords": "class {}(msgspec.Struct, kw_only=True):",
    "tuple": "class {}(NamedTuple):",
    "attrs": "@__import__('attrs').define\nclass {}:",
    "pydantic": "class {}(__import__('pydantic').BaseModel):",
}
KINDS = [
    kind for kind in HEADS if kind not in ("attrs", "pydantic") or importlib.util.find_spec(kind)
]


def order(fields, kind="dataclass", formerly="", name="Order", more=""):
    """Load a release with one class, and return the class."""
    head = (f"@formerly({formerly})\n" if formerly else "") + HEADS[kind].format(name)
    body = "".join(f"\n    {field}" for field in fields.split("; "))
    return getattr(release(f"{more}\n{head}{body}"), name)
