"""The settings of Sphinx for the sources that ``build.py`` writes."""

import os
from typing import Any

from docutils import nodes
from sphinx.addnodes import pending_xref

import otpy

project = "otpy"
release = otpy.__version__
extensions = ["myst_parser", "sphinx_copybutton", "sphinxcontrib.mermaid"]
myst_fence_as_directive = ["mermaid"]
smartquotes = False
myst_enable_extensions = ["attrs_block"]
myst_heading_anchors = 4
highlight_language = "python"
html_theme = "furo"
html_title = "otpy"
html_show_copyright = False
html_show_sourcelink = False
html_static_path = ["static"]
html_css_files = ["manual.css"]
html_js_files = ["moved.js"]
copybutton_exclude = ".linenos, .gp, .go"
mermaid_height = "auto"
mermaid_fullscreen = False
if "MERMAID_DIST" in os.environ:  # the folder ``dist`` of Mermaid, to see the diagrams offline
    html_static_path.append(os.environ["MERMAID_DIST"])
    mermaid_use_local = "mermaid.esm.min.mjs"


def register_names(app: Any, doctree: nodes.document) -> None:
    """Make the headings of a module's page known as Python names, for links and for the search."""
    folder, _, module = app.env.docname.partition("/")
    if folder != "reference" or not module.startswith("otpy"):
        return
    domain = app.env.get_domain("py")
    page, *entries = doctree.findall(nodes.section)
    domain.note_module(module, page["ids"][0], "", "", False)
    domain.note_object(module, "module", page["ids"][0])
    for entry in entries:
        title = entry[0][0]
        if isinstance(title, nodes.literal):
            name = title.astext()
            kind = "data" if name.isupper() else "class" if name[0].isupper() else "function"
            domain.note_object(
                f"{module}.{name}", "method" if "." in name else kind, entry["ids"][0]
            )


def link_names(app: Any, doctree: nodes.document) -> None:
    """Make each public name in inline code, such as `gen_server.call`, a link to the reference."""
    for literal in list(doctree.findall(nodes.literal)):
        name = literal.astext().partition("(")[0].removeprefix("otpy.")
        in_link = isinstance(literal.parent, (nodes.reference, pending_xref, nodes.title))
        if not in_link and ("." in name or name[:1].isupper() or "_" in name):
            link = pending_xref("", refdomain="py", reftype="obj", reftarget=f"otpy.{name}")
            literal.replace_self(link)
            link += literal


def setup(app: Any) -> None:
    """Register the transforms above."""
    app.connect("doctree-read", register_names)
    app.connect("doctree-read", link_names)
