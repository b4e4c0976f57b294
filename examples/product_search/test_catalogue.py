"""The products and the model itself, which is downloaded once."""

from pathlib import Path

import pytest

from examples.product_search.search import Query

pytest.importorskip("onnxruntime")
pytest.importorskip("tokenizers", minversion="1.0")
hub = pytest.importorskip("huggingface_hub")

from examples.product_search import catalogue  # noqa: E402 - needs these packages

PRODUCTS = Path(catalogue.__file__).with_name("products.csv")


def folder_of_the_model() -> Path:
    try:
        with pytest.MonkeyPatch.context() as patch:
            # A mirror may be slow, but the hub's client cannot handle an endless timeout.
            patch.setattr(hub.constants, "HF_HUB_ETAG_TIMEOUT", 240)
            return Path(hub.snapshot_download(catalogue.MODEL, allow_patterns=catalogue.FILES))
    except OSError as error:
        pytest.skip(f"the model cannot be downloaded: {error}")


@pytest.fixture(scope="module")
def products() -> catalogue.Catalogue:
    return catalogue.Catalogue(PRODUCTS, folder_of_the_model())


@pytest.mark.parametrize(
    ("text", "best"),
    [
        ("a present for a toddler", 19),
        ("a cold night outdoors", 3),
        ("something against thieves", 16),
    ],
)
def test_products_are_found_by_their_meaning(
    products: catalogue.Catalogue, text: str, best: int
) -> None:
    ((first, *others),) = products.find([Query(text, 3)])
    assert first[0] == best
    assert len(others) == 2
    assert 1 > first[1] > others[0][1] > others[1][1]


def test_the_answer_does_not_depend_on_the_other_calls(products: catalogue.Catalogue) -> None:
    alone, long = Query("tea", 20), Query("a long text, for which the short one is filled up", 20)
    (expected,), (found, _) = products.find([alone]), products.find([alone, long])
    assert dict(found) == pytest.approx(dict(expected), abs=1e-5)
