"""Plain queues."""

from collections.abc import Coroutine
from functools import cached_property
from typing import Any, Generic

from .._codec import Codec, V, decoded
from .._core.guarding import obstacle_to_taking
from .._core.holding import Holding
from .._core.link import Link
from .._core.protection import check_outside_transaction
from .._core.request import NO_BODY, Reply, Request
from .._errors import ResultLost, Undecodable
from .._records import Deferred
from .._time import Duration
from . import _bridge
from ._grant import Fenceable, Grant
from ._handle import find_guards, nothing, read, write
from ._transaction import Transaction, Within


class Queue(Fenceable, Generic[V]):
    """A handle to a first-in, first-out queue, which gives each item to one consumer.

    Get a handle with `Client.queue`. If you need workers, delays or retries with a backoff, use a `TaskQueue`
    instead.
    """

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, path)
        self._codec = codec

    async def push(self, item: V) -> None:
        """Adds `item` to the end of the queue.

        Raises:
            NotDone: The item wasn't added, for example because the queue is full.
        """
        await write(self._link, self._request("push", self._codec.encode(item)), nothing)

    async def pop(self) -> V | None:
        """Removes and returns the first item, or returns `None` if no item is waiting.

        If the item must not be lost when your application crashes, use `take` instead.

        Raises:
            ResultLost: An item was removed, but it doesn't fit the handle's type.
        """

        def parse(reply: Reply) -> V | None:
            return self._popped(reply.value) if reply.status == 200 else None

        return await write(self._link, self._request("pop"), parse)

    @_bridge.runs_in_caller
    def take(self, timeout: Duration | None = None) -> Coroutine[Any, Any, "Taken[V] | None"]:
        """Waits for the first item, and returns it as a `Taken`. The queue keeps the item until you are done.

        You must call `Taken.done` or `Taken.fail`, or use the result as a context manager.

        Args:
            timeout: How long to wait for an item. By default, the wait is unlimited.

        Returns:
            The item, or `None` if none became available within `timeout`.

        Raises:
            Lost: The caller runs under a lost guard, other than an earlier item of this queue.
        """
        return self._take(Taken(self._link, self.path, self._codec)._expect(), timeout)

    async def _take(self, taken: "Taken[V]", timeout: Duration | None) -> "Taken[V] | None":
        guards = await find_guards(self._link)
        is_taken = not obstacle_to_taking(guards, self.path) and await taken._acquire(timeout)
        if loss := obstacle_to_taking(guards, self.path):
            await taken.release()
            raise loss
        taken._holding.is_spent = is_taken
        return taken if is_taken else None

    async def peek(self) -> V | None:
        """Returns the first item without removing it, or `None` if no item is waiting."""
        reply = await read(self._link, Request("GET", f"queues/first{self.path}", accept=("not-found",)))
        return decoded(self._codec, reply.value, self.path) if reply.is_ok else None

    async def len(self) -> int:
        """Returns the number of waiting items, which doesn't include those that are taken."""
        return int((await self._get("queues/counts"))["ready"])

    async def is_empty(self) -> bool:
        """Returns whether no item is waiting."""
        return await self.len() == 0

    def within(self, transaction: Transaction) -> "QueueWithin[V]":
        """Returns a handle that pushes and pops this queue's items as part of `transaction`.

        If this handle is `fenced`, the transaction commits only if the handle's guard is still held.
        """
        return QueueWithin(transaction, self)

    def _request(self, action: str, body: Any = NO_BODY) -> Request:
        return Request("POST", f"queues/{action}{self.path}", body=body, headers=self._fence())

    def _popped(self, data: Any) -> V:
        try:
            return decoded(self._codec, data, self.path)
        except Undecodable as error:
            raise ResultLost(f"an item was removed, but can't be returned: {error}") from error


class Taken(Grant, Generic[V]):
    """An item that this client took from a `Queue` and is processing. Get one with `Queue.take`.

    As a context manager, it calls `done` at the end of the block, or `fail` if the block raises an exception.
    The item also returns to the queue if your process crashes, so it can be delivered more than once. Like a
    permit, an item stops the writes of the code that runs under it once it is lost, but has no fencing token.
    """

    def __init__(self, link: Link, path: str, codec: Codec[V]) -> None:
        super().__init__(link, Holding("item", path))
        self._codec = codec

    @cached_property
    def data(self) -> V:
        """The item, converted to the type of the queue's handle.

        Raises:
            Undecodable: The item doesn't fit that type.
        """
        return decoded(self._codec, self._holding.grant.get("data"), self.path)

    @property
    def attempts(self) -> int:
        """The number of times the item has been delivered, including this delivery."""
        return int(self._holding.grant["attempt"])

    async def done(self) -> None:
        """Marks the item as processed, which removes it from the queue.

        Raises:
            Lost: You no longer hold the item, so another client may process it too.
            Unknown: The cluster didn't confirm the removal within the client's `timeout`. The client keeps
                sending it in the background.
        """
        check_outside_transaction(self._link, "this completion of an item")
        self._leave_scope()
        await self._call(self._grants.report(self._holding, "done"))

    async def fail(self) -> None:
        """Returns the item to its position in the queue, and counts the attempt. So does `release`."""
        await self.release()

    async def _leave(self, error: BaseException | None) -> None:
        if error is None and not self._holding.is_ended:
            await self.done()
        else:
            await self.release()


class QueueWithin(Within, Generic[V]):
    """A handle that pushes and pops items as part of a transaction. Get one with `Queue.within`."""

    def __init__(self, transaction: Transaction, handle: Queue[V]) -> None:
        super().__init__(transaction, handle, handle._guard)
        self._queue = handle

    def push(self, item: V) -> None:
        """Adds `item` to the end of the queue when the transaction commits."""
        self._do("queue push", value=self._queue._codec.encode(item))

    def pop(self) -> Deferred[V | None]:
        """Removes the first item when the transaction commits.

        Returns:
            A `Deferred` that provides the item after the commit, or `None` if no item was waiting.
        """
        return self._defer("queue pop", lambda row: self._queue._popped(row["value"]) if row else None)
