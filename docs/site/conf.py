"""The settings of Sphinx for the sources that ``build.py`` writes."""

import os
from typing import Any

from docutils import nodes
from sphinx.addnodes import desc, pending_xref

import otpy

project = "otpy"
release = otpy.__version__
extensions = ["myst_parser", "sphinx_copybutton", "sphinxcontrib.mermaid"]
myst_enable_extensions = ["colon_fence"]
myst_fence_as_directive = ["mermaid"]
smartquotes = False
myst_heading_anchors = 3
add_module_names = False
highlight_language = "python"
maximum_signature_line_length = 90
toc_object_entries_show_parents = "hide"
html_theme = "furo"
html_title = "otpy"
html_show_copyright = False
html_show_sourcelink = False
html_static_path = ["static"]
html_css_files = ["manual.css"]
copybutton_exclude = ".linenos, .gp, .go"
mermaid_height = "auto"
mermaid_fullscreen = False
if "MERMAID_DIST" in os.environ:  # the folder ``dist`` of Mermaid, to see the diagrams offline
    html_static_path.append(os.environ["MERMAID_DIST"])
    mermaid_use_local = "mermaid.esm.min.mjs"


def link_names(app: Any, doctree: nodes.document) -> None:
    """Make each public name in inline code, such as `gen_server.call`, a link to the reference."""
    for link in doctree.findall(pending_xref):  # a type in a signature: never a namesake elsewhere
        if link.get("refdomain") == "py" and link.hasattr("refspecific"):
            del link["refspecific"]
            if link["reftarget"] in otpy.__all__:
                link["reftarget"] = f"otpy.{link['reftarget']}"
    for literal in list(doctree.findall(nodes.literal)):
        name = literal.astext().partition("(")[0].removeprefix("otpy.")
        in_link = isinstance(literal.parent, (nodes.reference, pending_xref, nodes.title, desc))
        if not in_link and ("." in name or name[:1].isupper() or "_" in name):
            link = pending_xref("", refdomain="py", reftype="obj", reftarget=f"otpy.{name}")
            literal.replace_self(link)
            link += literal


def setup(app: Any) -> None:
    """Register the transform above."""
    app.connect("doctree-read", link_names)
