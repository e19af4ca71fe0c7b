import functools
from pathlib import Path

FREE_FROM = 20


def rounded(function):
    def call(*arguments):
        return round(function(*arguments))

    return call


@functools.cache
def prices():
    rows = map(str.split, Path("prices.txt").read_text().splitlines())
    return {name: int(price) for name, price in rows}


def postage(amount):
    return 0 if amount >= FREE_FROM else 4


class Basket(list):
    def amounts(self):
        for name in self:
            yield prices()[name]

    @rounded
    def total(self):
        amount = sum(self.amounts()) * 1.1
        return amount + postage(amount)
