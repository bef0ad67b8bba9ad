# Generated from aio/_watch.py by tools/generate.py. Don't edit.
"""Watches and views."""

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import Any, Generic, TypeVar
from weakref import finalize

from .._codec import Codec, K, V, dumps
from .._core.feed import GAP, Feed, StateFeed
from .._core.job import Job
from .._core.link import Link
from .._core.map_feed import Entry, MapFeed
from .._core.transport import Transport
from .._errors import Closed, Lagged
from .._time import Duration, now, seconds
from . import _bridge

S = TypeVar("S", bound="Subscription")


class Subscription:
    """Follows a resource, and reconnects by itself."""

    def __init__(self, link: Link, make: Callable[[Transport], Feed]) -> None:
        self._link = link
        self._make = make
        self._feed: Feed | None = None

    @property
    def is_stale(self) -> bool:
        """Whether contact with the cluster is missing. A server that freezes is noticed within 20 s."""
        return self._feed is None or self._feed.is_stale

    def open(self: S) -> S:
        """Subscribes, as entering a block does. Each later change is seen."""
        if self._feed is None:
            connection = self._link.local
            feed = self._feed = self._make(connection.transport)
            try:
                _bridge.run(connection.open(feed))
            except BaseException:
                feed.close()
                self._feed = None
                raise
            finalize(self, feed.close).atexit = False
        return self

    def close(self) -> None:
        """Ends the subscription, and a loop over it. Any thread may call it."""
        if self._feed:
            self._feed.close()

    def __enter__(self: S) -> S:
        return self.open()

    def __exit__(self, *_: object) -> None:
        self.close()

    def _opened(self) -> Feed:
        if self._feed is None:
            raise RuntimeError("the view is not open: enter it as a context manager, or call `open()`")
        return self._feed

    def _pop(self, deadline: float) -> Any:
        feed = self._opened()
        while True:
            try:
                return feed.items.popleft()
            except IndexError:
                pass
            feed.check()
            left = deadline - now()
            if not _bridge.run(Job(feed.wait(left), left, lambda: False)):
                raise TimeoutError("no event in time")


class Watch(Subscription, Generic[V]):
    """The events of a resource. Loop over it, or enter it first to fix the moment at which it begins."""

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

    def next(self, timeout: Duration | None = None) -> V:
        """Returns the next event, or raises `TimeoutError`. An interrupted call loses no event."""
        deadline = now() + seconds(timeout)
        self.open()
        while (item := self._pop(deadline)) is GAP:
            if self._on_gap is None:
                raise Lagged("messages may be missing after a failover or a backlog: give `on_gap` to go on")
            _bridge.result_of(self._on_gap())
        return self._parse(item)

    def __iter__(self) -> Iterator[V]:
        is_owner = self._feed is None
        self.open()
        self._opened().check()
        try:
            while True:
                yield self.next()
        except Closed as error:
            if error.code == "forked":
                raise
        finally:
            if is_owner:
                self.close()


def watch_states(link: Link, route: str, parse: Callable[[Any], V]) -> Watch[V]:
    return Watch(link, lambda transport: StateFeed(transport, route), parse)


class View(Subscription, Mapping[K, V]):
    """A read-only copy of a map that follows it entry by entry. Reading sends nothing, also in an outage."""

    def __init__(self, link: Link, path: str, prefix: str | None, keys: Codec[K], values: Codec[V]) -> None:
        super().__init__(link, lambda transport: MapFeed(transport, path, {"prefix": prefix}, is_view=True))
        self._keys = keys
        self._values = values

    def changed(self, timeout: Duration | None = None) -> bool:
        """Waits for a change since the last call. Returns `False` if the timeout comes first."""
        try:
            self._pop(now() + seconds(timeout))
        except TimeoutError:
            return False
        return True

    def copy(self) -> dict[K, V]:
        """Returns the entries of this moment."""
        return {
            self._keys.decode(it.key): self._values.decode(it.value) for it in self._entries().copy().values()
        }

    def items(self) -> ItemsView[K, V]:
        """Returns the entries of this moment, so that a removal can't break a loop."""
        return self.copy().items()

    def values(self) -> ValuesView[V]:
        """Returns the values of this moment."""
        return self.copy().values()

    def __getitem__(self, key: K) -> V:
        entry = self._entries().get(dumps(self._keys.encode(key)))
        if entry is None:
            raise KeyError(key)
        return self._values.decode(entry.value)

    def __iter__(self) -> Iterator[K]:
        return (self._keys.decode(entry.key) for entry in self._entries().copy().values())

    def __len__(self) -> int:
        return len(self._entries())

    def _entries(self) -> dict[str, Entry]:
        feed = self._opened()
        assert isinstance(feed, MapFeed)
        feed.check()
        return feed.entries
