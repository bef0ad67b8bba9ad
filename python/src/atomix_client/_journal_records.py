"""The types of journals that the synchronous and asyncio APIs share."""

from dataclasses import dataclass
from typing import Generic, Literal, TypeAlias

from ._codec import V

Start: TypeAlias = int | Literal["beginning", "now"]
"""Where to start reading a journal: after a position, at the oldest stored item, or with the next new one."""

WhenFull: TypeAlias = Literal["drop-oldest", "reject"]
"""Whether a full journal drops its oldest items or rejects new ones."""


@dataclass(frozen=True)
class Item(Generic[V]):
    """An item of a `Journal`."""

    position: int
    """The item's position. Positions increase, but aren't consecutive, and can exceed 2^53."""
    age: float
    """How many seconds before the read the item was appended."""
    value: V
    """The value that was appended."""


@dataclass(frozen=True)
class Page(Generic[V]):
    """Consecutive items of a `Journal`."""

    after: int
    """The position that the items follow."""
    items: list[Item[V]]
    """The items, oldest first."""
    remaining: int
    """The number of items that follow this page."""

    @property
    def end(self) -> int:
        """The position after which you continue reading."""
        return self.items[-1].position if self.items else self.after


@dataclass(frozen=True)
class ReaderStatus:
    """The progress of a journal's named `Reader`."""

    name: str
    """The reader's name."""
    position: int
    """The position through which the reader has processed the items."""
    lag: int
    """The number of stored items that the reader has yet to process."""
    lag_time: float
    """The age of the oldest of those items in seconds, or 0 if there are none."""
    has_missed: bool
    """Whether the reader's next item was dropped. Its reads then raise `Dropped` until you rewind it."""


@dataclass(frozen=True)
class JournalStatus:
    """The retention, size and readers of a `Journal`."""

    max_age: float
    """The age in seconds at which an item is dropped."""
    max_bytes: int
    """The maximum total size of the items."""
    when_full: WhenFull
    """What the journal does at that size."""
    items: int
    """The number of stored items."""
    bytes: int
    """The size that counts toward `max_bytes`."""
    oldest: int
    """The position after which a read returns all stored items."""
    newest: int
    """The position after which a read returns only new items."""
    readers: list[ReaderStatus]
    """The named readers."""
