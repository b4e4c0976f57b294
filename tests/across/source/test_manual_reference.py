"""The generated reference is complete, and ``help`` shows what it promises."""

import inspect
import pydoc
import re
import sys

import pytest

from otpy import BadArgument, horde
from otpy.terms._advice import OPTIONAL_CALLBACKS
from tests.across.released import surface
from tests.helpers.paths import DOCS, ROOT

sys.path.append(str(DOCS / "site"))
import reference


def page(name):
    return (reference.FOLDER / f"{name}.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("texts", "complaint"),
    [
        ({"a": "new"}, "a.md is stale"),
        ({"a": "old", "b": "new"}, "b.md is missing"),
        ({}, "a.md is left over"),
    ],
)
def test_the_check_names_a_wrong_file_and_the_command_that_mends_it(tmp_path, texts, complaint):
    reference.write(tmp_path, {"a": "old"})
    with pytest.raises(SystemExit, match=f"{complaint}. Run: python docs/site/reference.py"):
        reference.check(tmp_path, texts)
    reference.write(tmp_path, texts)
    reference.check(tmp_path, texts)


def test_the_index_links_to_each_page():
    listed = re.findall(r"\(reference/([\w.]+)\)", (DOCS / "reference.md").read_text())
    assert {*listed} == {file.name for file in reference.FOLDER.glob("*.md")}


@pytest.mark.parametrize("name", OPTIONAL_CALLBACKS)
def test_a_callback_that_no_base_class_has_is_described(name):
    assert f"\n## `{name}`\n" in page("otpy.horde")


def classes():
    """Yield the name of each class of the reference, the class, and the text of its entry."""
    for path in reference.public_modules():
        for name, value in reference.entries(path).items():
            if isinstance(value, type) and reference.home_of(name, value) == path:
                yield name, value, "\n".join(reference.described(name, value))


def test_the_reference_has_the_members_that_the_lists_of_the_surface_mean_for_users():
    for name, cls, text in classes():
        shown = {*re.findall(rf"(?m)^### `{name}\.(\w+)`$", text)}
        internal = {*surface.INTERNAL.split(), *surface.INTERNAL_MEMBERS.get(name, "").split()}
        assert shown & internal == set(), name
        if name in surface.PARTS:
            described = inspect.getmembers(
                cls, lambda one: inspect.isroutine(one) or isinstance(one, property)
            )
            assert shown == {*surface.PARTS[name].split()} & dict(described).keys(), name


def test_the_reference_leaves_out_what_only_otpy_passes_to_a_constructor():
    for name, cls, text in classes():
        if name in surface.MADE_BY_OTPY.split():
            assert not text.startswith("```"), name
        for parameter in surface.INTERNAL_PARAMETERS.get(name, "").split():
            assert parameter in inspect.signature(cls).parameters
            assert not re.search(rf"[ (`]{parameter}[:=`]", text), name


def test_each_member_in_the_lists_of_the_surface_exists():
    lists = [*surface.PARTS.items(), *surface.INTERNAL_MEMBERS.items()]
    listed = {f"{name}.{member}" for name, members in lists for member in members.split()}
    found = {
        f"{name}.{member}"
        for name, cls, _ in classes()
        if name in dict(lists)
        for member in surface.all_members(cls)
    }
    assert listed - found == set()


def test_no_page_refers_to_a_source_file_or_to_an_internal_member():
    text = "\n".join(page(file.stem) for file in reference.FOLDER.glob("*.md"))
    files = re.findall(r"`(?:otpy/)?([\w/]+\.py)`", text)
    assert [file for file in files if (ROOT / "otpy" / file).exists()] == []
    for name, member in re.findall(r"\b([A-Z]\w+)\.(\w+)", text):
        assert member not in surface.INTERNAL_MEMBERS.get(name, "").split(), name


def test_the_text_of_a_docstring_is_not_taken_for_markup():
    def documented():
        """Pass **options to __init__ of <name>, **not** ``<pid>``::

            f(**options)

        Done.
        """

    assert reference.text_of(documented) == (
        r"Pass \*\*options to \_\_init__ of \<name>, **not** `<pid>`:"
        "\n\n```python\nf(**options)\n```\n\nDone."
    )


def test_help_shows_the_options_of_a_horde_with_their_defaults_and_the_usual_ones_first():
    shown = inspect.signature(horde.child_spec).parameters
    assert shown.keys() == horde.dynamic_supervisor.HordeOptions.__annotations__.keys()
    defaults = {name: one.default for name, one in shown.items() if one.default is not one.empty}
    assert defaults == horde.dynamic_supervisor.start_link.__kwdefaults__
    text = "".join(pydoc.plain(pydoc.render_doc(horde.child_spec)).split())
    assert "child_spec(*,name,store=Ellipsis,idle_timeout=None," in text


def test_each_option_of_a_horde_has_a_paragraph_in_the_order_of_the_signature():
    starts = re.findall(r"\n\n``(\w+)``(?: and ``(\w+)``)?", inspect.getdoc(horde.child_spec))
    explained = [name for names in starts for name in names if name]
    assert explained == [*inspect.signature(horde.child_spec).parameters]


def test_the_signature_for_help_does_not_change_what_a_horde_takes():
    assert horde.child_spec(name="orders").start[1] == ({"name": "orders"},)
    with pytest.raises(BadArgument, match=r"did you mean .?idle_timeout"):
        horde.child_spec(name="orders", idle_timout=1)
    with pytest.raises(BadArgument, match="a name is required"):
        horde.child_spec()


def test_a_function_that_returns_at_once_is_not_listed_as_awaitable():
    awaited, others = "\n".join(reference.awaitables()).split("## What you do not await")
    assert "`aio.call`" in awaited
    assert "`aio.cast`" not in awaited
    assert "`aio.cast`" in others
