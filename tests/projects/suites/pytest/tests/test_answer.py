import pytest

import answer


@pytest.fixture(scope="module")
def calls():
    return []


@pytest.mark.parametrize("number", range(20))
def test_in_order(calls, number):
    assert len(calls) == number and answer.ANSWER == 42
    calls.append(number)
