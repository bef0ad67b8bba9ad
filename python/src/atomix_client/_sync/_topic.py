# Generated from aio/_topic.py by tools/generate.py. Don't edit.
"""Topics."""

from collections.abc import Callable
from typing import Generic

from .._codec import Codec, V, decoded
from .._core.feed import Feed
from .._core.link import Link
from .._core.request import Request
from ._handle import Handle, nothing, write
from ._transaction import Transaction, Within
from ._watch import Watch


class Topic(Handle, Generic[V]):
    """A handle to a publish/subscribe channel.

    Get a handle with `Client.topic`. Each message goes to the clients that are subscribed when it is
    published, and all subscribers see messages in the same order.

    A topic doesn't store messages, so a subscriber can miss some. If every message must be processed, use a
    `TaskQueue` instead.
    """

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    def publish(self, message: V) -> None:
        """Publishes `message` to the topic's current subscribers.

        The message is published only once, even if the client has to retry the request.
        """
        write(
            self._link,
            Request("POST", f"topics/messages{self.path}", body=self._codec.encode(message)),
            nothing,
        )

    def subscribe(self, *, on_gap: Callable[[], object] | None = None) -> Watch[V]:
        """Returns a `Watch` that yields the messages published to this topic.

        A subscriber can miss messages during a failover, or if it falls too far behind. By default, the watch
        then raises `Lagged`. To continue with later messages, pass `on_gap`, or catch the error and read from
        the watch again.

        Args:
            on_gap: A function to call, without arguments, when messages may have been missed. The watch then
                continues with later messages instead of raising `Lagged`.
        """
        route = f"topics/events{self.path}"
        return Watch(
            self._link, lambda it: Feed(it, route), lambda it: decoded(self._codec, it, self.path), on_gap
        )

    def within(self, transaction: Transaction) -> "TopicWithin[V]":
        """Returns a handle that publishes to this topic as part of `transaction`."""
        return TopicWithin(transaction, self)


class TopicWithin(Within, Generic[V]):
    """A handle that publishes to a topic as part of a transaction. Get one with `Topic.within`."""

    def __init__(self, transaction: Transaction, handle: Topic[V]) -> None:
        super().__init__(transaction, handle)
        self._codec = handle._codec

    def publish(self, message: V) -> None:
        """Publishes `message` when the transaction commits."""
        self._do("topic publish", value=self._codec.encode(message))
