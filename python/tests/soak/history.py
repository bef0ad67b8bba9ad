"""Parses the actors' output, and checks that their holds on the lock never overlap."""

import json
import math
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path


@dataclass
class Hold:
    pid: int
    token: int
    began: float
    valid_until: float = 0
    stopped: float = math.inf


class History:
    def __init__(self, file: Path) -> None:
        self.file = file
        self._offset = 0
        self.holds: dict[tuple[int, float], Hold] = {}
        self.committers: list[int] = []
        self.views: dict[int, str] = {}

    def read(self) -> "History":
        with self.file.open("rb") as file:
            file.seek(self._offset)
            *lines, _ = file.read().split(b"\n")
        for line in lines:
            self._offset += len(line) + 1
            match json.loads(line):
                case [pid, "holds", token, began, until]:
                    hold = self.holds.setdefault((pid, began), Hold(pid, token, began))
                    hold.valid_until = max(hold.valid_until, until)
                case [pid, "stops", _, began, moment] if (pid, began) in self.holds:
                    self.holds[pid, began].stopped = moment
                case [pid, "commits"]:
                    self.committers.append(pid)
                case [pid, "sees", digest]:
                    self.views[pid] = digest
        return self

    def overlaps(self) -> list[str]:
        """A holder that was killed counts until the end of its last validity."""
        holds = sorted(self.holds.values(), key=lambda hold: hold.began)
        return [
            f"{later} has begun during {earlier}, or has no greater token"
            for earlier, later in pairwise(holds)
            if later.began < min(earlier.valid_until, earlier.stopped) or later.token <= earlier.token
        ]
