"""Second runs for calls whose use of chance and time the probe could not see.

The first result of such a call is noted, but not reused. In the next map, a few of these calls run again while the
others wait. If all agree with their first results, those of the others are reused too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ._notes import notes

if TYPE_CHECKING:
    from ._engine import Call

#: Number of calls whose second runs speak for the others.
SAMPLE_SIZE = 5


def unconfirmed(function: str) -> str:
    """Returns the key of the first results of a function."""
    return f"first {function}"


class Sample:
    """The second runs of the calls of one function."""

    def __init__(self) -> None:
        #: First outcomes of the calls that run again.
        self.running: dict[Call, Any] = {}
        #: The other calls, each with the place of its first outcome, and that outcome.
        self.waiting: list[tuple[Call, tuple[str, int], Any]] = []
        self.agreements = 0
        self.has_differed = False

    def holds_back(self, call: Call, place: tuple[str, int], outcome: Any) -> bool:
        """Adds a call that has a first outcome. Returns false if it has to run."""
        if self.has_differed or len(self.running) + self.agreements < SAMPLE_SIZE:
            self.running[call] = outcome
            return False
        self.waiting.append((call, place, outcome))
        return True

    def agrees(self, function: str, call: Call, outcome: Any) -> bool:
        """Returns true if a call has run again with the same outcome, and no call of its function ever had another."""
        if call not in self.running:
            return False
        if self.running.pop(call) != outcome:
            notes().note(f"varies {function}", True)
        # Two equal tosses of a coin prove nothing after two different ones.
        self.has_differed = self.has_differed or bool(notes().known(f"varies {function}"))
        self.agreements += 1
        return not self.has_differed

    def take_vouched(self, function: str) -> list[tuple[Call, Any]]:
        """Returns the waiting calls with their first outcomes once the sample has agreed, and remembers these."""
        if self.has_differed or self.agreements < SAMPLE_SIZE:
            return []
        vouched, self.waiting = self.waiting, []
        places: dict[str, dict[int, bytes]] = {}
        for call, (name, position), _ in vouched:
            places.setdefault(name, {})[position] = call.item.key
        for name, keys in places.items():
            notes().note_results(function, name, map(keys.get, range(max(keys) + 1)))
        return [(call, outcome) for call, _, outcome in vouched]

    def has_waiting(self) -> bool:
        """Returns true if a caller wants the result of a waiting call."""
        return any(not call.future.cancelled() for call, _, _ in self.waiting)

    def give_up(self) -> list[Call]:
        """Returns the waiting calls, which have to run after all."""
        rest, self.waiting = self.waiting, []
        self.running.update({call: outcome for call, _, outcome in rest})
        return [call for call, _, _ in rest]
