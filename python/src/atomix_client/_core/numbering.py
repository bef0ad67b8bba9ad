"""Numbers a client's writes, so that the cluster doesn't have to keep a record of each one.

A *writer* has a random ID, and makes one write at a time. The cluster keeps the record of each writer's
latest write, and rejects lower numbers. A client therefore has about as many writers as concurrent writes.

A process that was copied, as in a restored VM snapshot, starts with the same writers as the original. Each
key therefore also has a random part, so that the cluster rejects the second use of a number.
"""

import secrets
from collections import deque

STALE_NUMBER = "stale-number"
"""The error code for a number that its writer has already used."""


class Writer:
    def __init__(self, idle: "deque[Writer]") -> None:
        self._idle = idle
        self._id = secrets.token_hex(16)
        self._number = 0

    def next_key(self) -> str:
        self._number += 1
        return f"atomix-numbered:{self._id}:{self._number}:{secrets.token_hex(8)}"

    def release(self) -> None:
        """Lets another write use this writer, which removes this write's record. Safe in any thread."""
        self._idle.append(self)


class Writers:
    """The writers of one client in one process. Safe to use from any thread."""

    def __init__(self) -> None:
        self._idle: deque[Writer] = deque()

    def take(self) -> Writer:
        # Prefer the latest writer, so that the records of the others can expire.
        try:
            return self._idle.pop()
        except IndexError:
            return Writer(self._idle)

    def forget(self) -> None:
        """Abandons all writers, because another process uses them too."""
        self._idle = deque()
