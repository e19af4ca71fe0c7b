"""Means over seeds, with their 95 % confidence intervals."""

from __future__ import annotations

import statistics
from collections.abc import Iterable
from dataclasses import dataclass

#: Quantile 0.975 of Student's t, for the numbers of seeds that the study uses.
T_QUANTILES = {5: 2.776, 10: 2.262, 20: 2.093}


@dataclass(frozen=True)
class Interval:
    mean: float
    half_width: float

    @classmethod
    def of(cls, values: Iterable[float]) -> Interval:
        sample = [float(it) for it in values]
        return cls(statistics.fmean(sample), T_QUANTILES[len(sample)] * statistics.stdev(sample) / len(sample) ** 0.5)

    def text(self, unit: str = "", digits: int | None = None, sign: str = "") -> str:
        digits = int(abs(self.mean) < 100) if digits is None else digits
        # Adding zero removes the sign of a rounded -0.
        return f"{round(self.mean, digits) + 0.0:{sign},.{digits}f} ± {self.half_width:,.{digits}f} {unit}".strip()


class Change(Interval):
    """The difference between runs with equal seeds, in percent of the mean of the baseline."""

    @classmethod
    def between(cls, values: Iterable[float], baseline: Iterable[float]) -> Change:
        before = list(baseline)
        mean = statistics.fmean(before)
        paired = Interval.of(100 * (new - old) / mean for new, old in zip(values, before))
        return cls(paired.mean, paired.half_width)

    @property
    def is_significant(self) -> bool:
        return abs(self.mean) > max(self.half_width, 0.5)

    def __str__(self) -> str:
        return self.text("%", 0, "+")

    def cell(self) -> str:
        return f"**{self}**" if self.is_significant else str(self)
