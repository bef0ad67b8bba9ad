"""Fetches the pages of a journal, and processes them as a named reader."""

from collections.abc import Awaitable, Callable
from typing import Any, Generic

from .._codec import Codec, V, decoded
from .._core.grants import POLL_TIME
from .._core.job import STALLED, Job
from .._core.link import Link
from .._core.request import Poll, Request
from .._core.transport import backoff
from .._errors import Conflict, Denied, Fenced, Lost, Unavailable, Undecodable, Unknown
from .._journal_records import Item, Page, ReaderStatus, Start
from .._time import Duration, milliseconds, now, seconds
from . import _bridge
from ._grant import Fenceable, Guard
from ._handle import is_ok, nothing, read, write
from ._transaction import Transaction, Within


def start_query(after: Start | None, ago: Duration | None) -> dict[str, object]:
    return {"after": after, "ago_ms": milliseconds(ago)}


def reader_status(found: Any) -> ReaderStatus:
    position, lag_time = int(found["position"]), found["lag_ms"] / 1000
    return ReaderStatus(found["name"], position, found["lag"], lag_time, found["has_missed"])


class Pages(Generic[V]):
    """Reads and decodes the pages of one journal."""

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        self.link = link
        self.path = path
        self._codec = codec
        self._route = f"journals/items{path}"

    async def fetch(self, query: dict[str, object]) -> Any:
        return (await read(self.link, Request("GET", self._route, query))).data

    async def wait(self, query: dict[str, object], timeout: Duration | None) -> Any:
        """Fetches the first page that has items, or an empty one after `timeout`."""
        transport = self.link.local.transport
        until = now() + seconds(timeout)
        deadline = until + transport.overtime(seconds(timeout))
        while True:
            request = Poll("GET", self._route, query, wait=POLL_TIME, until=until)
            sending = transport.send(request, deadline)
            reply = await _bridge.run(Job(sending, deadline - now(), lambda: Unavailable(STALLED)))
            if reply.data["items"] or now() >= until:
                return reply.data
            await _bridge.run(Job(transport.slots.rest(request, until), until - now(), lambda: None))

    def item(self, found: Any) -> Item[V]:
        position = int(found["position"])
        try:
            value = decoded(self._codec, found["value"], f"{self.path}, position {position}")
        except Undecodable as error:
            error.position = position
            raise
        return Item(position, found["age_ms"] / 1000, value)

    def page(self, found: Any) -> Page[V]:
        items: list[Item[V]] = []
        for it in found["items"]:
            try:
                items.append(self.item(it))
            except Undecodable:
                # End the page before this item, so that skipping it later doesn't skip any other.
                if items:
                    break
                raise
        return Page(int(found["after"]), items, found["remaining"] + len(found["items"]) - len(items))


class Reader(Fenceable, Generic[V]):
    """A named reader, whose position is stored in its journal. Get one with `Journal.reader`.

    Reading doesn't move the position. The reader advances only from the position at which it read, so if two
    instances read the same page, only one of them can advance past it.

    If an item doesn't fit the journal's type, the reader stops before it with `Undecodable`. To skip the
    item, `rewind` to the error's `position`.
    """

    def __init__(self, pages: Pages[V], name: str, guard: Guard | None) -> None:
        super().__init__(pages.link, pages.path)
        self._pages = pages
        self._guard = guard
        self.name = name
        """The reader's name."""

    async def process(
        self,
        function: Callable[[Transaction, Page[V]], Awaitable[object]],
        *,
        limit: int = 1000,
        timeout: Duration | None = None,
    ) -> bool:
        """Waits for a page, and commits the writes of `function` together with the reader's new position.

        Those writes take effect exactly once for each item, even if several instances run at the same time.
        The function itself may run again after a conflict or an outage, and in several instances at once, so
        it should have no side effects outside the transaction. An exception leaves the reader where it was,
        and is passed on unless another instance has processed the page in the meantime.

        Args:
            function: Gets the transaction and the page, which has at least one item.
            limit: The maximum number of items. A transaction can have 4,096 conditions and writes in total.
            timeout: How long to wait for items. By default, the wait is unlimited.

        Returns:
            `True` once this or another instance has processed the page, or `False` if none arrived in time.

        Raises:
            Dropped: The journal has dropped the reader's next item.
        """
        _bridge.check_function(function)
        first = await self.next_page(limit=limit, timeout=timeout)
        if not first.items:
            return False
        give_up = now() + max(seconds(timeout), self._link.settings.timeout)
        pauses = backoff()
        is_retry = False
        while True:
            try:
                # Whatever became of an earlier commit, the stored position says whether the page is done.
                page = await self.read(limit=limit) if is_retry else first
                if page.after == first.after:
                    async with Transaction(self._link) as transaction:
                        self.within(transaction).advance(page)
                        result: object = function(transaction, page)
                        await _bridge.result_of(result)
                return True
            except (Denied, Fenced, Lost):
                raise
            except (Conflict, Unavailable, Unknown):
                if now() > give_up:
                    raise
            except Exception:
                # A faster instance's writes can also make the function or one of its conditions fail.
                if (await self.status()).position == first.after:
                    raise
                return True
            is_retry = True
            await _bridge.sleep(next(pauses))

    async def read(self, *, limit: int = 1000) -> Page[V]:
        """Returns up to `limit` items after the reader's position, without waiting for any."""
        return self._pages.page(await self._pages.fetch({"reader": self.name, "limit": limit}))

    async def next_page(self, *, limit: int = 1000, timeout: Duration | None = None) -> Page[V]:
        """Like `read`, but waits for an item, even through an outage. The page is empty after `timeout`."""
        return self._pages.page(await self._pages.wait({"reader": self.name, "limit": limit}, timeout))

    async def advance(self, page: Page[V]) -> None:
        """Moves the reader to the end of `page`. If your process crashes first, it gets the page again.

        Raises:
            Moved: The reader is no longer at the start of the page.
        """
        query = {"reader": self.name, "from": page.after, "to": page.end}
        request = Request("POST", f"journals/advance{self.path}", query, headers=self._fence())
        await write(self._link, request, nothing)

    async def rewind(self, after: Start | None = None, *, ago: Duration | None = None) -> int:
        """Moves the reader backward or forward, and returns its new position. This isn't fenced.

        You must pass either `after` or `ago`, which mean the same as for `Journal.read`.
        """
        if (after is None) == (ago is None):
            raise ValueError("pass either `after` or `ago`")
        request = Request(
            "POST", f"journals/rewind{self.path}", {"reader": self.name, **start_query(after, ago)}
        )
        return await write(self._link, request, lambda reply: int(reply.data["position"]))

    async def status(self) -> ReaderStatus:
        """Returns the reader's position and lag."""
        return reader_status(await self._get("journals/reader", reader=self.name))

    async def remove(self) -> bool:
        """Removes the reader from the journal, and returns whether it existed. This isn't fenced."""
        request = Request(
            "DELETE", f"journals/reader{self.path}", {"reader": self.name}, accept=("not-found",)
        )
        return await write(self._link, request, is_ok)

    def within(self, transaction: Transaction) -> "ReaderWithin":
        """Returns a handle that advances this reader as part of `transaction`."""
        return ReaderWithin(transaction, self)


class ReaderWithin(Within):
    """A handle that advances a named reader as part of a transaction. Get one with `Reader.within`."""

    def __init__(self, transaction: Transaction, handle: Reader[Any]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._name = handle.name

    def advance(self, page: Page[Any]) -> None:
        """Moves the reader to the end of `page`. The commit raises `Moved` if it was moved already."""
        self._do("journal advance", reader=self._name, **{"from": page.after, "to": page.end})
