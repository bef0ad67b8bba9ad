"""Keeps a local copy of a set or multimap for a watch, so that it can report what changed during a gap."""

from collections.abc import Mapping
from typing import Any

from .._tagged import tag
from .synced_feed import SYNCED, SyncedFeed
from .transport import Transport


class SetFeed(SyncedFeed):
    """A feed of `(old, new)` entry pairs.

    An entry's key is the tagged JSON of a set's value, or of a multimap's `[key, value]`.
    """

    def __init__(
        self, transport: Transport, route: str, path: str, query: Mapping[str, Any], current_first: bool
    ) -> None:
        super().__init__(transport, path, query)
        self._route = route + path
        self._is_reporting = current_first

    async def _handle(self, name: str, data: Any) -> None:
        if name in ("current", "added", "removed", "cleared"):
            element = [data["key"], data["value"]] if "key" in data else data.get("value")
            data = {"key": tag(element), "value": None, "version": 0}
        await super()._handle(name, data)

    def _push(self, item: Any) -> None:
        if item is SYNCED:
            self._is_reporting = True
        elif self._is_reporting:
            super()._push(item)
