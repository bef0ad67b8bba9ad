# Generated from aio/_elements.py by tools/generate.py. Don't edit.
"""What sets and multimaps share. An *element* is a set's value, or a multimap's key-value pair."""

import json
import math
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from .._core.map_feed import PAGE
from .._core.request import NO_BODY, Reply, Request
from .._core.set_feed import SetFeed
from .._records import SetChange
from .._tagged import dumps, untag
from .._time import Duration, limit
from ._grant import Fenceable
from ._handle import is_ok, nothing, read, write
from ._transaction import Part, timed
from ._watch import Watch

T = TypeVar("T")
Element = dict[str, Any]
"""An element's encoded `value` and, in a multimap, its `key`."""


def element_of(**parts: Any) -> Element:
    # Elements are stored as keys, so they are plain JSON, in which bytes are a list.
    return {name: json.loads(dumps(data)) for name, data in parts.items()}


def renewal(ttl: Duration | None) -> Part:
    """Returns the fields that give an element a TTL, even if it already exists."""
    return {} if ttl is None else {"renew": True, **timed("ttl", limit("ttl", ttl))}


class Elements(Fenceable):
    """The base class of the handles to sets and multimaps."""

    _kind: str
    _route: str
    """The route that looks up a single element."""

    def len(self) -> int:
        """Returns the number of values in the set, or of key-value pairs in the multimap."""
        return int(self._get(f"{self._kind}s/count"))

    def is_empty(self) -> bool:
        """Returns whether there are no values."""
        return self.len() == 0

    def clear(self) -> None:
        """Removes all values atomically."""
        body = {"then": [self._part("clear", {})]}
        write(self._link, Request("POST", "transactions", body=body, headers=self._fence()), nothing)

    def _part(self, verb: str, fields: Part) -> Part:
        return {"op": f"{self._kind} {verb}", "path": self.path, **fields}

    def _change(self, verb: str, element: Element, ttl: Duration | None = None) -> bool:
        """Adds or removes an element, and returns whether that changed its presence."""

        def parse(reply: Reply) -> bool:
            was_present = bool(reply.data["read"][0]["value"])
            return was_present == (verb == "remove")

        body = {"read": [self._part("contains", element)], "then": [self._part(verb, element | renewal(ttl))]}
        request = Request("POST", "transactions", body=body, headers=self._fence())
        return write(self._link, request, parse)

    def _contains(self, element: Element) -> bool:
        return (read(self._link, self._request("GET", self._route, element))).is_ok

    def _ttl(self, element: Element) -> float | None:
        reply = read(self._link, self._request("GET", f"{self._kind}s/ttl", element))
        if not reply.is_ok:
            return None
        return math.inf if reply.data["ttl_ms"] is None else float(reply.data["ttl_ms"] / 1000)

    def _set_ttl(self, element: Element, ttl: Duration | None) -> bool:
        request = self._request("PUT", f"{self._kind}s/ttl", element, {"ttl_ms": limit("ttl", ttl)})
        request.headers |= self._fence()
        return write(self._link, request, is_ok)

    def _request(self, method: str, route: str, element: Element, body: Any = NO_BODY) -> Request:
        query = {name: dumps(data) for name, data in element.items()}
        return Request(method, route + self.path, query, body, accept=("not-found",))

    def _list(self, route: str, key: str | None, decode: Callable[[Any], T]) -> Iterator[T]:
        position = None
        while True:
            page = self._get(route, key=key, limit=PAGE, page=position)
            for entry in page["entries"]:
                yield decode(entry)
            if (position := page["next"]) is None:
                return

    def _watch(self, key: str | None, current_first: bool, decode: Callable[[Any], T]) -> Watch[SetChange[T]]:
        def change(item: Any) -> SetChange[T]:
            if isinstance(item, Exception):
                raise item
            old, new = item
            return SetChange("added" if new else "removed", decode(untag((new or old).key)))

        route = f"{self._kind}s/events"
        return Watch(
            self._link, lambda it: SetFeed(it, route, self.path, {"key": key}, current_first), change
        )
