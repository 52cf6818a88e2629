"""Compares what the readers suffered under two releases."""

from collections import Counter
from typing import NamedTuple

# Counts by kind, such as `missed`. Less is better.
Harm = Counter[str]


class Finding(NamedTuple):
    phase: str
    # Whether the broker may have lost the end of its log within the last `lossWindowMillis`.
    is_in_window: bool
    reader: str
    kind: str


class Limit(NamedTuple):
    kind: str
    readers: tuple[str, ...]
    reason: str
    only_phase: str | None = None

    def covers(self, finding: Finding) -> bool:
        return (finding.is_in_window and finding.kind == self.kind and finding.reader in self.readers
                and self.only_phase in (None, finding.phase))


# The price of dense offsets, and the only ways in which a reader may be worse off. They apply only in the window after
# a possible loss. None of them allows a reader to skip a message.
LIMITS = (
    Limit("repeated", ("checkpoints", "java jobs"),
          "a seek on a new connection looks like a position from the lost end, so it is overridden once"),
    Limit("repeated", ("follower", "mqtt"),
          "after a further restart, a reader that does not commit gets the messages since the loss again"),
    Limit("earlier messages", ("latecomer",),
          "a new group that starts from the last offset starts at the first message since the loss"),
    Limit("dropped as backlog", ("java jobs",),
          "under a 0.4.0 master, the idle queues of a store with gaps jump after all, so more messages precede the gap",
          only_phase="rolled back"),
)


def is_no_worse(event: str, baseline: Counter[Finding], candidate: Counter[Finding]) -> bool:
    """Prints each difference."""
    passes = True
    for finding in dict.fromkeys([*candidate, *baseline]):
        before, after = baseline[finding], candidate[finding]
        line = f"{event}, {finding.phase}: {finding.reader}: {finding.kind}: {before} -> {after}"
        limits = [limit for limit in LIMITS if limit.covers(finding)]
        if after <= before:
            print("BETTER" if after < before else "SAME", line)
        elif limits:
            print(f"LIMIT {line} ({limits[0].reason})")
        else:
            print("WORSE", line)
            passes = False
    return passes
