# Generated from aio/_client.py by tools/generate.py. Don't edit.
"""The client, which makes all handles."""

import os
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from .._codec import K, V, ValueType, codec_of
from .._core.link import Link
from .._core.settings import Credentials, File, Settings, parse_urls
from .._core.transport import KEY_TIME, backoff
from .._errors import Conflict, Unknown
from .._time import Duration, now, seconds
from . import _bridge
from ._coordination import Election, Group, Lock, Semaphore
from ._handle import read
from ._map import Map
from ._tasks import TaskQueue
from ._topic import Topic
from ._transaction import Transaction
from ._variables import Number, Value

T = TypeVar("T")


class Client:
    """A client that connects on first use. Threads, event loops and forked children may share it.

    A handle's `type` is a dataclass, a pydantic model, a built-in type such as `list[int]`, or a `Codec`.
    A write raises `TypeError` if a reader would get another value. A tuple may stand for a list, and a time
    zone comes back as its offset. Without a type, values are what `json.loads` returns.

    Args:
        urls: The servers' HTTP addresses, or that of a load balancer. Default: `ATOMIX_URL`.
        token: The client's token. Default: `ATOMIX_TOKEN`.
        token_file: A file with the token, which is read again when it changes. Default: `ATOMIX_TOKEN_FILE`.
        ca: The CA of the servers' certificates. Default: `ATOMIX_TLS_CA`, or else the system's.
        cert: The client's certificate. Default: `ATOMIX_TLS_CERT`.
        key: The key of that certificate. Default: `ATOMIX_TLS_KEY`.
        timeout: Maximum time of a read or a write, with all its retries.
        session_timeout: Time after which the grants of a dead or stalled process pass on.
        label: A text that operators see with the client's sessions.
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None = None,
        *,
        token: str | None = None,
        token_file: File | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        timeout: Duration = 30,
        session_timeout: Duration = 30,
        label: str | None = None,
    ) -> None:
        if not 0 < seconds(timeout) <= KEY_TIME:
            raise ValueError(f"`timeout` is {timeout!r}: give more than 0 and at most {KEY_TIME:g} seconds")
        if not 0.5 <= seconds(session_timeout) <= 3600:
            raise ValueError(f"`session_timeout` is {session_timeout!r}: give 0.5 to 3600 seconds")
        if token is not None and token_file is not None:
            raise ValueError("give either `token` or `token_file`")
        if key and not cert:
            raise ValueError("`key` needs its certificate: give `cert`")
        if token is None and token_file is None:
            token = os.getenv("ATOMIX_TOKEN") or None
            token_file = os.getenv("ATOMIX_TOKEN_FILE")
        own = (cert, key) if cert else (os.getenv("ATOMIX_TLS_CERT"), os.getenv("ATOMIX_TLS_KEY"))
        tls = (ca or os.getenv("ATOMIX_TLS_CA"), *own)
        addresses = parse_urls(os.getenv("ATOMIX_URL", "") if urls is None else urls, any(tls))
        is_secure = [address.startswith("https:") for address in addresses]
        if (ca or cert) and not all(is_secure):
            raise ValueError("`ca` and `cert` have no effect at an http:// address: write https://")
        credentials = Credentials(token, token_file, tls if any(is_secure) else None)
        self._link = Link(Settings(addresses, credentials, seconds(timeout), seconds(session_timeout), label))

    def __repr__(self) -> str:
        return f"<Client {','.join(self._link.settings.urls)}>"

    def map(self, path: str, type: ValueType[V] = None, *, key: ValueType[K] = None) -> Map[K, V]:
        """Returns a map with values of `type`. Its keys are texts, unless `key` names another type."""
        keys: Any = key or str
        # A UUID or a date names the entry of its text.
        return Map(self._link, path, codec_of(keys, is_exact=keys is not str), codec_of(type))

    def value(self, path: str, type: ValueType[V] = None) -> Value[V]:
        """Returns a single value."""
        return Value(self._link, path, codec_of(type))

    def number(self, path: str) -> Number:
        """Returns a number, such as a counter."""
        return Number(self._link, path)

    def lock(self, path: str, *, timeout: Duration | None = None) -> Lock:
        """Returns a lock. Entering it waits for ever, or raises `NotAcquired` after `timeout`."""
        return Lock(self._link, path, timeout)

    def semaphore(
        self, path: str, permits: int | None = None, *, timeout: Duration | None = None
    ) -> Semaphore:
        """Returns a semaphore. A new one needs `permits`, and an existing one refuses another number."""
        return Semaphore(self._link, path, permits, timeout)

    def election(self, path: str, type: ValueType[V] = None) -> Election[V]:
        """Returns an election whose candidates have data of `type`."""
        return Election(self._link, path, codec_of(type))

    def group(self, path: str, type: ValueType[V] = None) -> Group[V]:
        """Returns a group whose members have data of `type`."""
        return Group(self._link, path, codec_of(type))

    def task_queue(self, path: str, type: ValueType[V] = None) -> TaskQueue[V]:
        """Returns a task queue."""
        return TaskQueue(self._link, path, codec_of(type))

    def topic(self, path: str, type: ValueType[V] = None) -> Topic[V]:
        """Returns a topic."""
        return Topic(self._link, path, codec_of(type))

    def transaction(self) -> Transaction:
        """Begins a transaction. If its writes depend on its reads, use `transact`."""
        return Transaction(self._link)

    def transact(self, function: Callable[[Transaction], T]) -> T:
        """Runs a function in a transaction, commits, and returns its result.

        After a conflict the function runs again, until the client's timeout. So it should change nothing
        outside the transaction.
        """
        deadline = now() + self._link.settings.timeout
        pauses = backoff()
        while True:
            try:
                with self.transaction() as transaction:
                    return _bridge.result_of(function(transaction))
            except Conflict:
                if now() > deadline:
                    raise
            _bridge.sleep(next(pauses))

    def retry(self, error: Unknown) -> Any:
        """Sends a write again under its idempotency key, so that it takes effect at most once.

        Returns the result of the write, which for a transaction is that of `commit`. Nine minutes after the
        first attempt, the cluster may forget the key, so this only raises `Unknown` again.
        """
        request = error._request
        if request is None or "Idempotency-Key" not in request.headers:
            raise error
        return request.parse(read(self._link, request))

    def close(self) -> None:
        """Gives back all grants, and ends all watches, within seconds. The end of the program does so too."""
        _bridge.run(self._link.local.close())

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
