import os

import pytest


def test_fails():
    print("captured")
    assert 1 == 2


def test_crashes():
    os.abort()


def test_lacks_a_fixture(absent):
    pass


@pytest.mark.xfail
def test_is_known_to_fail():
    assert False
