"""The exceptions that the synchronous and asyncio APIs share. No error is both `NotDone` and `Unknown`."""

from typing import Any


class AtomixError(Exception):
    """The base class of the errors that Atomix reports.

    When a write fails, the class of the error tells you whether the write took effect:

    - `NotDone` and its subclasses mean that nothing changed, so you can safely repeat the call.
    - `Unknown` means that the write may have taken effect. Use `Client.retry` to find out.
    - `ResultLost` means that the write took effect, so you should not repeat it.

    Invalid arguments that the client detects locally raise `TypeError` or `ValueError` instead.
    """

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        """The HTTP API's error code, such as `"forbidden"`, or `None` if the error has no code."""
        self._is_shortage = code == "full"
        self._is_too_large = False
        self._is_permanent = False


class NotDone(AtomixError):
    """Raised when a call failed without changing anything.

    The failed call can't take effect later either, so you can safely repeat it.
    """


class Unavailable(NotDone):
    """Raised when no server was able to handle a call before its timeout. Nothing changed.

    If every server rejects the client's certificate, a call raises this error without waiting that long.
    Workers, election candidates and open watches keep trying instead, until you replace its files.

    A proxy's 404 or temporary redirect counts as an outage if the client has reached the cluster before.
    Otherwise, the URL is probably wrong, and the call raises a plain `NotDone` after 3 seconds. A proxy's
    401, 403 or permanent redirect raises `NotDone` immediately.
    """

    _is_certificate_rejected = False


class Denied(NotDone):
    """Raised when the cluster doesn't recognize the client's credentials, or a permission is missing."""


class Fenced(NotDone):
    """Raised when the cluster rejects a write because the guard that protects it is out of date.

    A write through a `fenced` handle raises this error if the lock, leadership or task has had a newer
    holder. Such a write may also raise it after you release the guard. A commit raises this error if a guard
    that the transaction requires is no longer held.
    """


class Unmet(NotDone):
    """Raised when a transaction fails to commit because one of its conditions is false.

    You add conditions with methods such as `MapWithin.require_value`. None of the transaction's writes were
    applied.
    """


class Conflict(NotDone):
    """Raised when a concurrent write changed data that a transaction or an `update` call had read.

    `Client.transact` and the `update` methods retry conflicts automatically, and raise this error only if the
    conflicts continue beyond the client's `timeout`.
    """


class Dropped(NotDone):
    """Raised when a journal has dropped the next item that you would read, instead of skipping it."""

    oldest = 0
    """The position after which you could read all remaining items. A full, busy journal soon drops more."""


class UnknownPosition(NotDone):
    """Raised when you read after a position that the journal never had.

    This happens if the cluster was restored from an older backup, or the journal was deleted and recreated.
    """


class Moved(NotDone):
    """Raised when a named reader can't advance, because another instance advanced it or someone rewound it.

    If the advance was part of a transaction, none of its writes were applied. You should read again.
    """


class NotAcquired(NotDone):
    """Raised when a wait for a lock, leadership, or the permits of a semaphore or rate limiter times out."""


class Closed(NotDone):
    """Raised when you use a client, watch or view that is closed.

    A watch or view also raises this error in a child process if it was opened before the fork.
    """


class Unknown(AtomixError):
    """Raised when the client can't tell whether a write took effect.

    The write may already have been applied, or may still be applied later, so repeating the call could apply
    it twice. You should pass this error to `Client.retry` instead, which resends the write without that risk.
    """

    _request: Any = None

    def __reduce__(self) -> tuple[Any, ...]:
        # Leave out the request, because it contains credentials that must not be pickled.
        return type(self), (str(self), self.code)


class ResultLost(AtomixError):
    """Raised when a write took effect but its result is unavailable. You should not repeat the write."""


class NoResult(AtomixError):
    """Raised when you ask for the result of a task that has none.

    The message says why: the task is dead or was removed, or its result wasn't kept or couldn't be stored.
    """

    status: Any = None
    """The task's `TaskStatus`, which has its ID, its outcome and its last error."""


class Lost(AtomixError):
    """Raised when you can no longer rely on a lock, permit, leadership, group membership or task.

    Another client may have taken over, so you must stop the work that depends on it. The error message
    explains what happened.

    A write that runs under a lost lock, permit, leadership or task also raises this error. If the write was
    already sent, and may have taken effect before the loss, the error is an `Unknown` as well.
    """


class LostInDoubt(Lost, Unknown):
    """A grant was lost while a write that it protects had an unknown outcome."""


class LostFence(Lost, Fenced):
    """A grant was lost before a write that the application fenced itself, and so expects `Fenced` from."""


class Lagged(AtomixError):
    """Raised when a topic subscription may have missed messages.

    Messages can be missed during a failover, or when the subscriber falls too far behind. See
    `Topic.subscribe` for how to continue with later messages.
    """


class Undecodable(AtomixError):
    """Raised when a stored key or value can't be converted to the type that its handle expects.

    The message names the key, the field and the types. It never quotes the value, which may be secret.
    """

    original: Exception | None = None
    """The exception that your codec, your class or a parser raised, if any. It may quote the stored value."""
    position: int | None = None
    """If the value is an item of a journal, its position."""

    def __reduce__(self) -> tuple[Any, ...]:
        # Leave out `original`, because task frameworks store pickled exceptions.
        return type(self), (str(self), self.code)
