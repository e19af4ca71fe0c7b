import pytest
import shop


@pytest.mark.parametrize("name", ["tea", "jam"])
def test_price(name):
    assert shop.prices()[name] < 6


def test_postage():
    assert (shop.postage(19), shop.postage(20)) == (4, 0)
