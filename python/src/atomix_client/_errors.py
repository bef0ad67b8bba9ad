"""The errors of both faces. *Not done* and *unknown* never mix."""

from typing import Any


class AtomixError(Exception):
    """The base of all errors. `code` is that of the HTTP API, if a server has sent one."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class NotDone(AtomixError):
    """The call has changed nothing, and never will."""


class Unavailable(NotDone):
    """No server has served the call within the client's timeout."""


class Denied(NotDone):
    """The cluster does not know the credentials, or they lack a right."""


class Fenced(NotDone):
    """The cluster has refused a write, because its grant is no longer held."""


class Unmet(NotDone):
    """A condition of a transaction does not hold."""


class Conflict(NotDone):
    """Another client has changed what a transaction or an update has read."""


class NotAcquired(NotDone):
    """A wait for a lock, permits or a leadership has timed out."""


class Closed(NotDone):
    """The client, the watch or the view is closed."""


class Unknown(AtomixError):
    """A write may have taken effect, or may yet. `Client.retry` settles it without applying it twice."""

    _request: Any = None

    def __reduce__(self) -> tuple[Any, ...]:
        # The request has credentials, which must not travel with a pickled error.
        return type(self), (str(self), self.code)


class ResultLost(AtomixError):
    """A write has taken effect, but its result is missing. Don't repeat it."""


class Lost(AtomixError):
    """A grant is not valid, so another client may have it."""


class Lagged(AtomixError):
    """A subscription may have missed messages. It goes on with later ones."""


class Undecodable(AtomixError):
    """A stored key or value does not fit the type of its handle."""
