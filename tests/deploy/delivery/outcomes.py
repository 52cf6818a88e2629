"""The effect of a loss on each consumer."""

from collections.abc import Sequence
from typing import NamedTuple

HEADINGS = ("Scenario", "Fault", "Consumer", "Skipped new", "Skipped older", "Duplicates", "Pause", "Last new")


class Outcome(NamedTuple):
    fault: str
    group: str
    skipped_new: int
    skipped_older: int
    duplicates: int
    # From the return of the network to the start of each new message. Empty if the test has delayed them.
    delays_seconds: list[float]


def print_table(scenario: str, outcomes: Sequence[Outcome]) -> None:
    if not outcomes:
        return
    rows = [list(HEADINGS)]
    for outcome in outcomes:
        delays = [f"{pick(outcome.delays_seconds):.1f} s" if outcome.delays_seconds else "-" for pick in (min, max)]
        rows.append([scenario, *map(str, outcome[:-1]), *delays])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    # One write keeps the tables of concurrent scenarios apart.
    print("\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows), flush=True)
