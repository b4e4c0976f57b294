"""Products that are found by meaning: "a cold night" finds the sleeping bag.

A small language model turns each text into a vector. Similar meanings have similar vectors.
"""

# The types of huggingface_hub and onnxruntime are incomplete.
# pyright: reportUnknownMemberType=false, reportUnknownVariableType=false

import csv
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from huggingface_hub import snapshot_download
from onnxruntime import InferenceSession  # type: ignore[import-untyped]
from tokenizers import Padding, Tokenizer

from examples.product_search.search import BATCH, Found, Query

MODEL = "Xenova/all-MiniLM-L6-v2"  # 90 MB
FILES = ["tokenizer.json", "onnx/model.onnx"]


class Catalogue:
    """The products of a CSV file, and the model.

    The model is that in ``folder``, which has the ``FILES``. By default it comes from Hugging Face,
    and stays in the cache there.
    """

    def __init__(self, products: Path, folder: Path | None = None) -> None:
        folder = folder or Path(snapshot_download(MODEL, allow_patterns=FILES))
        tokenizer = Tokenizer.from_file(folder / "tokenizer.json")
        tokenizer.padding = Padding()  # to the longest text of a run
        self._tokenizer = tokenizer.compile()
        self._model: Any = InferenceSession(folder / "onnx" / "model.onnx")
        with products.open(newline="", encoding="utf-8") as file:
            rows = list(csv.DictReader(file))
        self._ids = [int(row["id"]) for row in rows]
        texts = [f"{row['name']}: {row['description']}" for row in rows]
        runs = [texts[start : start + BATCH] for start in range(0, len(texts), BATCH)]
        self._vectors = np.concatenate([self._embed(run) for run in runs])

    def find(self, queries: Sequence[Query]) -> Sequence[Found]:
        """Return the best products for each query, with scores of at most 1."""
        scores = self._embed([query.text for query in queries]) @ self._vectors.T
        return [
            [(self._ids[row], float(line[row])) for row in np.argsort(-line)[: query.limit]]
            for query, line in zip(queries, scores, strict=True)
        ]

    def _embed(self, texts: Sequence[str]) -> Any:
        """Return a vector of length 1 for each text: the mean of those of its tokens."""
        tokens = self._tokenizer.encode_batch(texts)
        ids = np.array([text.ids for text in tokens])
        mask = np.array([text.attention_mask for text in tokens])
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        (vectors,) = self._model.run(None, inputs)
        means = (vectors * mask[:, :, None]).sum(axis=1)
        return means / np.linalg.norm(means, axis=1, keepdims=True)
