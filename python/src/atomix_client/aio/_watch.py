"""Watches and views."""

from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any, Generic, TypeVar
from weakref import finalize

from .._codec import Codec, K, V, decoded
from .._core.feed import GAP, Feed, StateFeed
from .._core.job import Job
from .._core.link import Link
from .._core.map_feed import Entry
from .._core.transport import Transport
from .._core.view_feed import ViewFeed
from .._errors import Closed, Lagged
from .._tagged import dumps
from .._time import Duration, now, seconds
from . import _bridge

S = TypeVar("S", bound="Subscription")


class Subscription:
    """The base class of watches and views, which follow a resource and reconnect automatically.

    They never move to a different cluster, such as an empty one or one that was restored from a backup. Once
    most of the client's URLs have led to one for 5 seconds, reading raises `NotDone` with the code
    `"cluster-replaced"`. To use the new cluster, open a new watch or view.
    """

    def __init__(self, link: Link, make: Callable[[Transport], Feed]) -> None:
        self._link = link
        self._make = make
        self._feed: Feed | None = None
        self._is_claimed = False
        """Whether the application opened this subscription, and so is responsible for closing it."""

    @property
    def is_stale(self) -> bool:
        """Whether this watch or view is currently out of contact with the cluster.

        It can take up to 20 seconds to notice that a server is frozen, and this property remains `False`
        during that time. It is `True` before the watch or view is opened.
        """
        return self._feed is None or self._feed.is_stale

    async def open(self: S) -> S:
        """Subscribes to the resource, and returns this watch or view.

        Changes that happen after this method returns are picked up, even if you only start reading later. You
        should call `close` when you are done. Using the object as a context manager calls both methods for
        you.

        Raises:
            Unavailable: No server accepted the subscription within the client's `timeout`.
        """
        await self._subscribe()
        self._is_claimed = True
        return self

    async def _subscribe(self) -> None:
        if self._feed is None:
            connection = self._link.local
            feed = self._feed = self._make(connection.transport)
            try:
                await _bridge.run(connection.open(feed))
            except BaseException:
                feed.close()
                self._feed = None
                raise
            finalize(self, feed.close).atexit = False

    def close(self) -> None:
        """Closes this watch or view, and discards any events that you haven't read yet.

        A loop over a watch finishes normally when the watch is closed. You can call this method from any
        thread.
        """
        if self._feed:
            self._feed.close()

    async def __aenter__(self: S) -> S:
        return await self.open()

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _opened(self) -> Feed:
        if self._feed is None:
            raise RuntimeError("the view is not open: use it as a context manager, or call `open()` first")
        return self._feed

    async def _pop(self, deadline: float) -> Any:
        feed = self._opened()
        while True:
            try:
                return feed.items.popleft()
            except IndexError:
                pass
            feed.check()
            left = deadline - now()
            if not await _bridge.run(Job(feed.wait(left), left, lambda: False)):
                raise TimeoutError("no event arrived in time")


class Watch(Subscription, _bridge.Starting, Generic[V]):
    """A stream of events from a resource, such as changes to a map or messages on a topic.

    Iterate over the watch to receive its events, or call `next` to receive one at a time. The watch
    reconnects automatically if its connection breaks.

    The synchronous client subscribes before it returns a watch, so you receive every later event, even if you
    only start reading afterward. The asyncio client subscribes when you await the watch, enter it as a
    context manager or start reading from it. Subscribing raises `Unavailable` if no server responds in time.

    The watch buffers about a thousand unread events, and the server buffers some more. Beyond that, a topic's
    watch raises `Lagged`, and other watches skip to the current state.

    If the first thing that you do with a watch is to iterate over it, leaving the loop closes the watch.
    """

    def __init__(
        self,
        link: Link,
        make: Callable[[Transport], Feed],
        parse: Callable[[Any], V],
        on_gap: Callable[[], object] | None = None,
    ) -> None:
        super().__init__(link, make)
        self._parse = parse
        self._on_gap = on_gap
        self._start()

    async def next(self, timeout: Duration | None = None) -> V:
        """Waits for the next event and returns it, opening the watch first if necessary.

        If the wait is interrupted or canceled, no event is lost.

        Args:
            timeout: How long to wait for an event. By default, the wait is unlimited.

        Raises:
            TimeoutError: No event arrived within `timeout`.
            Lagged: This is a topic subscription without `on_gap`, and it may have missed messages.
            Closed: The watch or its client is closed.
        """
        deadline = now() + seconds(timeout)
        await self.open()
        while (item := await self._pop(deadline)) is GAP:
            if self._on_gap is None:
                raise Lagged(
                    "messages may have been missed, because of a failover or because this subscriber fell "
                    "behind: pass `on_gap` to continue after such gaps"
                )
            await _bridge.result_of(self._on_gap())
        return self._parse(item)

    async def __aiter__(self) -> AsyncIterator[V]:
        is_owner = not self._is_claimed
        await self.open()
        self._opened().check()
        try:
            while True:
                yield await self.next()
        except Closed as error:
            if error.code == "forked":
                raise
        except Lagged:
            # The application may want to continue after the gap.
            is_owner = False
            raise
        finally:
            if is_owner:
                self.close()


def watch_states(link: Link, route: str, parse: Callable[[Any], V]) -> Watch[V]:
    return Watch(link, lambda transport: StateFeed(transport, route), parse)


class View(Subscription, Mapping[K, V]):
    """A read-only local copy of a map that the client keeps up to date.

    Get a view with `Map.view`, enter it as a context manager or call `open`, and then read it like a
    dictionary. Reading raises `RuntimeError` before the view is opened. Once the view can no longer be
    updated, for example because it or its client was closed, the map was deleted or the cluster was
    replaced, every read fails.

    Reads don't contact the cluster, so they keep working during an outage, but the data may be out of date.
    Use `is_stale` to find out whether the view has lost contact with the cluster.

    A view applies all of a transaction's writes together. It can change between two reads, so use `copy` to
    read several entries from the same moment. Just after a view opens or reconnects, it can briefly show
    an entry that was added and removed again while the view was reading the map.
    """

    def __init__(self, link: Link, path: str, prefix: str | None, keys: Codec[K], values: Codec[V]) -> None:
        super().__init__(link, lambda transport: ViewFeed(transport, path, prefix))
        self._path = path
        self._keys = keys
        self._values = values

    async def changed(self, timeout: Duration | None = None) -> bool:
        """Waits until the view changes.

        This method returns immediately if the view has already changed since the previous call, or since it
        was opened if this is the first call.

        Returns:
            `True` if the view changed, or `False` if `timeout` elapsed first.
        """
        try:
            await self._pop(now() + seconds(timeout))
        except TimeoutError:
            return False
        return True

    def copy(self) -> dict[K, V]:
        """Returns the view's current entries as a new dictionary, which later changes don't affect."""
        return {
            decoded(self._keys, it.key, self._path, name): decoded(self._values, it.value, self._path, name)
            for name, it in self._entries().items()
        }

    def items(self) -> ItemsView[K, V]:
        """Returns a copy of the current `(key, value)` pairs, which is safe to iterate as the map changes."""
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """Returns a copy of the current values, which is safe to iterate as the map changes."""
        return self.copy().values()

    def __getitem__(self, key: K) -> V:
        name, feed = dumps(self._keys.encode(key)), self._live()
        with feed.lock:
            entry = feed.shown.get(name)
        if entry is None:
            raise KeyError(key)
        return decoded(self._values, entry.value, self._path, name)

    def __iter__(self) -> Iterator[K]:
        return (decoded(self._keys, it.key, self._path, name) for name, it in self._entries().items())

    def __len__(self) -> int:
        feed = self._live()
        with feed.lock:
            return len(feed.shown)

    def _entries(self) -> dict[str, Entry]:
        feed = self._live()
        with feed.lock:
            return feed.shown.copy()

    def _live(self) -> ViewFeed:
        feed = self._opened()
        assert isinstance(feed, ViewFeed)
        feed.check()
        return feed
