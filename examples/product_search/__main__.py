"""The search as a node of an Elixir cluster::

    elixir --name shop@127.0.0.1 --cookie secret -S mix phx.server

    pip install . onnxruntime tokenizers huggingface_hub    # in another terminal, on Python 3.14
    BEAM_COOKIE=secret python -m examples.product_search

The model (90 MB) is downloaded from Hugging Face once; ``--model FOLDER`` takes it from a folder.
An Elixir release needs ``RELEASE_DISTRIBUTION=name``, ``RELEASE_NODE=shop@127.0.0.1`` and
``RELEASE_COOKIE=secret``.

Calls that arrive while the model loads or runs wait, and one run answers them together.
``Shop.Search.products`` returns ``{:error, reason}`` if Python cannot answer, and the next call
reconnects:

| reason | cause |
|---|---|
| ``:timeout`` | the model is still loading, or has too much to do |
| ``:busy`` | 256 calls are waiting already |
| ``{:nodedown, node}``, ``:noproc`` | this program does not run, or is restarting its server |
| ``{:badarg, why}`` | the request is wrong |
| ``{%RuntimeError{}, stacktrace}`` | the model failed, and the supervisor loads it again |
"""

import argparse
import os
from pathlib import Path

from examples.product_search.catalogue import Catalogue
from examples.product_search.search import Find, Search
from otpy import process, start_node, supervisor
from otpy.beam import Beam


def main() -> None:
    """Answer until the program is ended, or the search cannot be started again."""
    parser = argparse.ArgumentParser(prog="product_search", description="Search for Elixir.")
    parser.add_argument("--name", default="search@127.0.0.1", help="the name of the node")
    parser.add_argument("--products", type=Path, default=Path(__file__).with_name("products.csv"))
    parser.add_argument("--model", type=Path, help="a folder with tokenizer.json and onnx/")
    args = parser.parse_args()

    def load() -> Find:
        return Catalogue(args.products, args.model).find

    beam = Beam(cookie=os.environ["BEAM_COOKIE"])
    with start_node(args.name, beam=beam) as node, node.attached():
        supervisor.start_link([(Search, load)], strategy="one_for_one")
        process.receive()


if __name__ == "__main__":
    main()
