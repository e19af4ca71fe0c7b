import pytest
import shop


@pytest.fixture
def basket():
    own = shop.Basket(["tea", "jam"])
    yield own
    own.clear()


def test_amounts(basket):
    assert list(basket.amounts()) == [3, 5]


def test_total(basket):
    assert basket.total() == 13
