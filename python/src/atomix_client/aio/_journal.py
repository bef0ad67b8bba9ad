"""Journals, and reading them without a named reader."""

from collections import deque
from collections.abc import AsyncIterator
from typing import Any, Generic

from .._codec import Codec, V
from .._core.link import Link
from .._core.request import Request
from .._journal_records import Item, JournalStatus, Page, Start, WhenFull
from .._records import Deferred
from .._time import Duration, milliseconds
from ._grant import Fenceable
from ._handle import nothing, read, write
from ._journal_reader import Pages, Reader, reader_status, start_query
from ._transaction import Transaction, Within


def _retention(max_age: Duration, max_bytes: int, when_full: WhenFull) -> dict[str, object]:
    return {"max_age_ms": milliseconds(max_age), "max_bytes": max_bytes, "when_full": when_full}


class Journal(Fenceable, Generic[V]):
    """A handle to a sequence of items that any number of readers can resume and replay.

    Get a handle with `Client.journal`, and call `create` before you use it. Each item has a *position*, and
    you always read after one. A reader sees each item once and in order. If the journal has dropped its next
    item, it gets `Dropped`. If the journal never had its position, it gets `UnknownPosition`.

    Use `reader` to store your position in the journal, or `follow` to keep it yourself.
    """

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec
        self._pages = Pages(link, self.path, codec)

    async def create(self, *, max_age: Duration, max_bytes: int, when_full: WhenFull) -> None:
        """Creates the journal unless it exists, so you can call this each time your application starts.

        Args:
            max_age: The age at which an item is dropped, even if nobody has read it.
            max_bytes: The maximum total size of the items, which the servers keep in memory. Each item counts
                as its encoded value plus 32 bytes.
            when_full: Whether a full journal drops its oldest items or rejects new ones.

        Raises:
            NotDone: The journal exists with a different retention, which didn't come from `set_retention`.
        """
        # This isn't sent as a write, because repeating it has no further effect.
        body = _retention(max_age, max_bytes, when_full)
        await read(self._link, Request("POST", f"journals/create{self.path}", body=body))

    async def set_retention(self, *, max_age: Duration, max_bytes: int, when_full: WhenFull) -> None:
        """Changes the journal's retention, which may drop items. The arguments are those of `create`."""
        body = _retention(max_age, max_bytes, when_full)
        await write(self._link, Request("PUT", f"journals/retention{self.path}", body=body), nothing)

    async def append(self, value: V) -> int:
        """Appends an item, and returns its position. The client's retries never append it twice.

        Raises:
            NotDone: The item wasn't appended, for example because the journal is full or doesn't exist.
        """
        body = self._codec.encode(value)
        request = Request("POST", f"journals/append{self.path}", body=body, headers=self._fence())
        return await write(self._link, request, lambda reply: int(reply.data["position"]))

    async def read(
        self, after: Start | None = None, *, ago: Duration | None = None, limit: int = 1000
    ) -> Page[V]:
        """Returns one page of stored items, which is empty if there are none.

        Args:
            after: Where to start. The default is the beginning.
            ago: Instead of `after`, starts with the items that were appended in this much time before now.
            limit: The maximum number of items, up to 4,096. A page also ends at about 256 KiB.
        """
        return self._pages.page(await self._pages.fetch({**start_query(after, ago), "limit": limit}))

    async def follow(self, after: Start | None = None, *, ago: Duration | None = None) -> "Follower[V]":
        """Returns a `Follower`, which yields the stored items and then waits for new ones.

        The arguments are those of `read`. With `"now"`, you get every item that is appended after this method
        returns.
        """
        return Follower(self._pages, await self._pages.fetch(start_query(after, ago)))

    async def reader(
        self, name: str, after: Start | None = None, *, ago: Duration | None = None
    ) -> Reader[V]:
        """Returns the reader with this name, and creates it if it doesn't exist.

        `after` and `ago` say where a new reader starts, as for `read`. An existing reader keeps its position.
        """
        query = {"reader": name, **start_query(after, ago)}
        await read(self._link, Request("PUT", f"journals/reader{self.path}", query))
        return Reader(self._pages, name, self._guard)

    async def trim(self, through: int) -> int:
        """Drops the items up to and including a position, and returns how many were dropped."""
        request = Request("POST", f"journals/trim{self.path}", {"through": through}, headers=self._fence())
        return await write(self._link, request, lambda reply: int(reply.data["dropped"]))

    async def status(self) -> JournalStatus:
        """Returns the journal's retention and size, and the lag of each named reader."""
        found = await self._get("journals/status")
        retention = found["retention"]
        return JournalStatus(
            max_age=retention["max_age_ms"] / 1000,
            max_bytes=retention["max_bytes"],
            when_full=retention["when_full"],
            items=found["items"],
            bytes=found["bytes"],
            oldest=int(found["oldest"]),
            newest=int(found["newest"]),
            readers=[reader_status(it) for it in found["readers"]],
        )

    def within(self, transaction: Transaction) -> "JournalWithin[V]":
        """Returns a handle that appends to this journal as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return JournalWithin(transaction, self)


class Follower(Generic[V]):
    """An iterator over a journal's items that never ends. Get one with `Journal.follow`.

    It continues after any outage. It only asks for items when you read, so you don't need to close it. Use it
    from one thread or task at a time.
    """

    def __init__(self, pages: Pages[V], first: Any) -> None:
        self._pages = pages
        self._items = deque(first["items"])
        self.position = int(first["after"])
        """The position of the latest item that you got. To resume later, pass it to `Journal.follow`."""

    async def next(self, timeout: Duration | None = None) -> Item[V]:
        """Waits for the next item and returns it. If the wait is interrupted or canceled, no item is lost.

        Raises:
            TimeoutError: No item arrived within `timeout`. By default, the wait is unlimited.
            Dropped: The journal has dropped the next item.
            Undecodable: The next item doesn't fit the journal's type. The next call continues after it.
        """
        if not self._items:
            self._items.extend((await self._pages.wait({"after": self.position}, timeout))["items"])
        if not self._items:
            raise TimeoutError("no item arrived in time")
        found = self._items.popleft()
        self.position = int(found["position"])
        return self._pages.item(found)

    async def __aiter__(self) -> AsyncIterator[Item[V]]:
        while True:
            yield await self.next()


class JournalWithin(Within, Generic[V]):
    """A handle that changes a journal as part of a transaction. Get one with `Journal.within`."""

    def __init__(self, transaction: Transaction, handle: Journal[V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._codec = handle._codec

    def append(self, value: V) -> Deferred[int]:
        """Appends an item when the transaction commits. The result then provides its position."""
        return self._defer(
            "journal append", lambda row: int(row["position"]), value=self._codec.encode(value)
        )

    def trim(self, through: int) -> None:
        """Drops the items up to and including a position when the transaction commits."""
        self._do("journal trim", through=through)
