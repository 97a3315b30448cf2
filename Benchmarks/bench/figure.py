# SPDX-License-Identifier: MIT
# One result of the comparison: the measured values, the limit, and whether it was reached.
"""Figures and their verdicts."""

import statistics
from dataclasses import dataclass
from typing import Optional


@dataclass
class Figure:
    """`ours` and `yardstick` are in `unit`. With a yardstick the limit applies to their ratio, otherwise to `ours`."""

    row: str
    work: str
    unit: str
    limit: float
    at_most: bool
    ours: Optional[float] = None
    yardstick: Optional[float] = None
    compares: bool = True
    original: str = ""
    noise: float = 0.0
    # The lowest and highest round of `ours`, if it was measured in rounds.
    spread: Optional[tuple[float, float]] = None

    @property
    def value(self):
        """The value to which the limit applies; None if a side was not measured."""
        if not self.compares:
            return self.ours
        if self.ours is None or not self.yardstick:
            return None
        return self.ours / self.yardstick

    @property
    def verdict(self):
        if self.value is None:
            return "not measured"
        reached = self.value <= self.limit if self.at_most else self.value >= self.limit
        return "reached" if reached else "missed"

    def set_rounds(self, values):
        values = list(values)
        self.ours, self.spread = statistics.median(values), (min(values), max(values))

    def page_cells(self):
        """Returns the cells for the manual, which has the range instead of the goal."""
        work, yardstick, ours, ratio, _, _, original = self.cells()
        spread = f" ({short(self.spread[0])} to {short(self.spread[1])})" if self.spread else ""
        return [work, yardstick, ours + spread, ratio, original]

    def cells(self):
        """Returns the cells for the terminal."""
        sign = "≤" if self.at_most else "≥"
        limit = f"{sign} {short(self.limit)}" + (" ×" if self.compares else f" {self.unit}")
        ratio = f"{self.value:.2f} ×" if self.compares and self.value is not None else ""
        return [self.work, self._side(self.yardstick), self._side(self.ours), ratio, limit, self.verdict, self.original]

    def _side(self, value):
        return "" if value is None else f"{short(value)} {self.unit}"


def short(value):
    """Formats a number with three significant digits, or as an integer from 1,000."""
    return f"{value:,.0f}" if value >= 1000 else f"{value:.3g}"
