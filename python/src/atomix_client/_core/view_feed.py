"""Keeps the entries of a view, which must never show only a part of a transaction.

The feed applies events to its working copy, `entries`, and *publishes* that copy to `shown` whenever it is a
state that the map really had. That requires two things:

- The stream is between two transactions. All events of a transaction have the same version, and the server
  sends `settled` after the last one.
- The stream has caught up with the read that filled the working copy. A large map is read in pages, and a
  transaction can commit between two of them. We therefore read such a map twice, and wait for the events that
  explain every difference.
"""

from collections import deque
from typing import Any

from .._tagged import dumps
from . import native
from .map_feed import Entry, MapFeed
from .request import Request
from .transport import Transport


class ViewFeed(MapFeed):
    """A feed whose `items` hold a single marker if `shown` has changed."""

    def __init__(self, transport: Transport, path: str, prefix: str | None) -> None:
        super().__init__(transport, path, {"prefix": prefix}, current_first=True)
        self.items = deque(maxlen=1)
        self.shown: dict[str, Entry] = {}
        self.lock = native.RLock()
        """Protects `shown`."""
        self._changed: dict[str, None] = {}
        """The keys that changed since we last published, in order."""
        self._awaited: dict[str, int | None] = {}
        """The version that each key must reach before we publish, or `None` if it must be removed."""
        self._newest_listed = 0
        self._version: int | None = None
        """The version of the latest event since the entries were read."""
        self._has_published = False

    @property
    def is_stale(self) -> bool:
        return super().is_stale or bool(self._awaited)

    def _has_content(self) -> bool:
        return self._has_published

    async def _read(self, url: str, request: Request) -> None:
        request.add_parameter("batches=true")
        await super()._read(url, request)

    async def _begin(self, is_first: bool) -> None:
        await super()._begin(is_first)
        self._publish()

    async def _list(self) -> tuple[list[Entry], bool]:
        entries, is_snapshot = await super()._list()
        later = entries if is_snapshot else (await super()._list())[0]
        first, second = ({dumps(it.key): it.version for it in read} for read in (entries, later))
        self._awaited = {key: second.get(key) for key in first | second if first.get(key) != second.get(key)}
        self._newest_listed = max(first.values(), default=0)
        self._version = None
        return entries, is_snapshot

    def _apply(self, name: str, data: Any) -> None:
        version = data.get("version") if name != "settled" else None
        if name == "settled" or version != self._version:
            self._publish()
        if version is not None:
            self._version = version
            super()._apply(name, data)

    def _push(self, item: tuple[Entry | None, Entry | None]) -> None:
        old, new = item
        entry = new or old
        assert entry
        key = dumps(entry.key)
        self._changed[key] = None
        if key in self._awaited and self._awaited[key] == (new.version if new else None):
            del self._awaited[key]

    def _publish(self) -> None:
        # If the stream is still behind an entry that we read, that entry's own event is yet to come.
        is_behind = self._version is not None and self._version < self._newest_listed
        if self._awaited or is_behind:
            return
        with self.lock:
            for key in self._changed:
                if entry := self.entries.get(key):
                    self.shown[key] = entry
                else:
                    self.shown.pop(key, None)
        if self._changed and self._has_published:
            super()._push(None)
        self._changed.clear()
        self._has_published = True
        self._opened.set()
