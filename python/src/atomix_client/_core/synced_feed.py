"""A map watch that marks the points at which the application's copy is complete.

The server sends the entries in the event stream, at the start and after each gap, and then says `synced`.
Unlike a separate read, that gives exactly the state of the map at one point in the stream.
"""

from collections.abc import Mapping
from typing import Any

from .._errors import Undecodable
from .._tagged import dumps
from .map_feed import Entry, MapFeed
from .transport import Transport

SYNCED: Any = object()


class SyncedFeed(MapFeed):
    """A feed of `(old, new)` entry pairs, `SYNCED` markers, and errors for unreadable entries."""

    def __init__(self, transport: Transport, path: str, query: Mapping[str, Any]) -> None:
        super().__init__(transport, path, {**query, "sync": True})
        self._reported: dict[str, Entry] | None = {}
        """The entries that the application has, while `entries` is being rebuilt. Otherwise, `None`."""

    @property
    def is_stale(self) -> bool:
        return super().is_stale or self._reported is not None

    async def _handle(self, name: str, data: Any) -> None:
        if name in ("ready", "gap", "connected", "suspended"):
            self.is_connected = name != "suspended"
        if name in ("ready", "gap"):
            if self._reported is None:
                self._reported = self.entries
            self.entries = {}
        elif name == "current":
            self.entries[dumps(data["key"])] = Entry(data["key"], data["value"], data["version"], False)
        elif name == "unreadable":
            super()._push(Undecodable(f"{self._path}: the server can't convert an entry to JSON", name))
        elif name == "synced" and (before := self._reported) is not None:
            self._reported = None
            self._push_differences(before)
            self._push(SYNCED)
            self._opened.set()
        else:
            self._apply(name, data)

    def _push(self, item: Any) -> None:
        if self._reported is None:
            super()._push(item)
