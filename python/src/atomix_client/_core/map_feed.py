"""Keeps a local copy of a map's entries for a watch or a view.

After a gap in the event stream, the feed reads the entries again and reports the differences as changes.
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from .._tagged import dumps
from .feed import Feed
from .request import Request
from .transport import Transport

PAGE = 1000
SNAPSHOT_BYTES = 64 * 1024
"""The JSON size up to which a page is a snapshot. A gateway builds larger ones from reads of 256 KiB."""


class Entry(NamedTuple):
    key: Any
    value: Any
    version: int
    is_listed: bool
    """Whether the entry came from a read rather than an event. A read may be ahead of the event stream."""

    def includes(self, version: int) -> bool:
        """Returns whether the read that produced this entry already reflects the event with `version`."""
        return self.is_listed and version <= self.version


class MapFeed(Feed):
    """A feed of `(old, new)` entry pairs."""

    def __init__(
        self,
        transport: Transport,
        path: str,
        query: Mapping[str, Any],
        *,
        current_first: bool = False,
    ) -> None:
        super().__init__(transport, f"maps/events{path}", query)
        self.entries: dict[str, Entry] = {}
        self._path = path
        self._selection = query
        self._current_first = current_first

    async def _begin(self, is_first: bool) -> None:
        before = self.entries
        listed, _ = await self._list()
        self.entries = {dumps(entry.key): entry for entry in listed}
        if self._current_first or not is_first:
            self._push_differences(before)

    def _push_differences(self, before: dict[str, Entry]) -> None:
        for name in before | self.entries:
            old = before.get(name)
            new = self.entries.get(name)
            if not (old and new and (old.version, old.value) == (new.version, new.value)):
                self._push((old, new))

    async def _list(self) -> tuple[list[Entry], bool]:
        """Reads the entries, and returns them and whether they are all from the same moment."""
        if "key" in self._selection:
            request = Request("GET", f"maps/entry{self._path}", self._selection, accept=("not-found",))
            reply = await self._transport.call(request)
            self._pin.check(reply.cluster)
            key = json.loads(self._selection["key"])
            return [Entry(key, reply.value, reply.version, True)] if reply.is_ok else [], True
        entries: list[Entry] = []
        query = {**self._selection, "limit": PAGE}
        while True:
            reply = await self._transport.call(Request("GET", f"maps/entries{self._path}", query))
            self._pin.check(reply.cluster)
            entries += (Entry(it["key"], it["value"], it["version"], True) for it in reply.data["entries"])
            if reply.data["next"] is None:
                return entries, "page" not in query and len(reply.content) <= SNAPSHOT_BYTES
            query["page"] = reply.data["next"]

    def _apply(self, name: str, data: Any) -> None:
        if name == "cleared":
            for key in list(self.entries):
                self._remove(key, data["version"])
        elif name == "removed":
            self._remove(dumps(data["key"]), data["version"])
        elif name in ("added", "updated"):
            key = dumps(data["key"])
            old = self.entries.get(key)
            is_outdated = old.includes(data["version"]) if old else name == "updated"
            if not is_outdated:
                new = self.entries[key] = Entry(data["key"], data["value"], data["version"], False)
                self._push((old, new))

    def _remove(self, key: str, version: int) -> None:
        old = self.entries.get(key)
        if old and not old.includes(version):
            del self.entries[key]
            self._push((old, None))
