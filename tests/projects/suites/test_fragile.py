"""Failures that depend on the process."""

import pytest

STATE = []


def test_changes_the_state():
    STATE.append(1)


def test_fails_after_that():
    assert not STATE


@pytest.mark.parametrize("word", {(letter,) for letter in "abcdefgh"})
def test_is_numbered_by_a_set(word):
    assert word != ("a",)
