# Generated from aio/_topic.py by tools/generate.py. Don't edit.
"""Topics."""

from collections.abc import Callable
from typing import Generic

from .._codec import Codec, V
from .._core.feed import Feed
from .._core.link import Link
from .._core.request import Request
from ._handle import Handle, nothing, write
from ._transaction import Transaction, Within
from ._watch import Watch


class Topic(Handle, Generic[V]):
    """Sends messages to the present subscribers, in one order. It stores none."""

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    def publish(self, message: V) -> None:
        """Sends a message once, also if the request is retried."""
        write(
            self._link,
            Request("POST", f"topics/messages{self.path}", body=self._codec.encode(message)),
            nothing,
        )

    def subscribe(self, *, on_gap: Callable[[], object] | None = None) -> Watch[V]:
        """Follows the messages. Where some may be missing, it calls `on_gap`, or else raises `Lagged`."""
        return Watch(self._link, lambda it: Feed(it, f"topics/events{self.path}"), self._codec.decode, on_gap)

    def within(self, transaction: Transaction) -> "TopicWithin[V]":
        """Joins a transaction."""
        return TopicWithin(transaction, self)


class TopicWithin(Within, Generic[V]):
    """A topic in a transaction."""

    def __init__(self, transaction: Transaction, handle: Topic[V]) -> None:
        super().__init__(transaction, handle)
        self._codec = handle._codec

    def publish(self, message: V) -> None:
        """Sends a message at the commit."""
        self._do("topic publish", value=self._codec.encode(message))
