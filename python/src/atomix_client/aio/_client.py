"""The client, which creates all handles."""

import os
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar

from .._codec import Codec, K, V, ValueType, codec_of
from .._core.guarding import leave_guards
from .._core.link import Link
from .._core.settings import Credentials, File, Settings, parse_urls
from .._core.transport import KEY_TIME, backoff
from .._errors import Conflict, Unknown
from .._time import Duration, now, seconds
from . import _bridge
from ._coordination import Election, Group, Lock, Semaphore
from ._handle import find_guards, send_write
from ._ids import IdGenerator
from ._journal import Journal
from ._map import Map
from ._multimap import MultiMap
from ._queue import Queue
from ._rate_limiter import RateLimiter
from ._set import Set
from ._shards import Shards
from ._tasks import TaskQueue
from ._topic import Topic
from ._transaction import Transaction
from ._variables import Number, Value

T = TypeVar("T")


def _key_codec(key: ValueType[K]) -> Codec[K]:
    keys: Any = key or str
    # Skip the round-trip check for string keys, so that a UUID or a date can stand for its string form.
    return codec_of(keys, is_exact=keys is not str)


class Client:
    """A client for an Atomix cluster, which provides handles to locks, maps and other resources.

    You should create one client for your application and share it. It is safe to use from multiple threads,
    event loops and forked child processes. The client connects on first use, so creating a client or a handle
    doesn't contact the cluster. Retries, failover and session renewal are automatic.

    You can use the client as a context manager, which calls `close` at the end of the block.

    The client starts with a random URL. It moves on to the next URL, or to another IP address of the same
    host name, if a request fails or gets no response within 2 seconds. It honors `Retry-After` on status 429,
    and ignores `HTTP_PROXY`. It reloads the token file and the PEM files when they change, and keeps its
    locks when you rotate them.

    Each call that waits for a lock, a task, an outcome or permits uses a connection. Up to 128 calls of one
    kind wait like that, or fewer if other kinds are waiting too. If there are more, the calls take turns. In
    between, they have no place in the cluster's line, and ask again every 0.5 to 10 seconds.

    The servers must run Atomix 0.2.0 or later. A call that needs a feature that an unfinished upgrade keeps
    disabled raises `NotDone` with the code `"needs-upgrade"`.

    Values are sent as JSON. Methods such as `map` take a `type` that tells the handle how to convert them.
    The type can be a dataclass, a pydantic model, a `TypedDict`, an enum, a built-in type such as
    `list[int]`, or a custom `Codec`. Without a type, reads return what `json.loads` returns, except that
    binary data is returned as `bytes`, and a write raises `TypeError` if pydantic would mask a secret.

    A write raises `TypeError` if the value doesn't fit the type, or would be read back as a different value.
    Two differences are allowed: you can pass a tuple in place of a list, and a time zone is read back as a
    fixed UTC offset. A read raises `Undecodable` if the stored data doesn't fit the type.

    Args:
        urls: The HTTP addresses of the servers or of a load balancer, as a list or a comma-separated string.
            Defaults to the `ATOMIX_URL` environment variable. The addresses in `ATOMIX_CLUSTER` don't work.
        token: The access token that identifies this client. Defaults to `ATOMIX_TOKEN`.
        token_file: A file that contains the access token, as an alternative to `token`. The client reloads
            the file when it changes. Defaults to `ATOMIX_TOKEN_FILE`.
        ca: A PEM file with the certificate authority that signed the servers' certificates. Defaults to
            `ATOMIX_TLS_CA` or, if that isn't set, to the system's certificate authorities.
        cert: A PEM file with the client's certificate. Defaults to `ATOMIX_TLS_CERT`.
        key: A PEM file with the unencrypted private key for the client's certificate. Defaults to
            `ATOMIX_TLS_KEY` if you don't pass `cert`.
        timeout: How long one read or write may take, including all retries. The maximum is 540 seconds.
        session_timeout: How long the cluster waits for a crashed or stalled process before it releases that
            process's locks, tasks and anything else it held. Must be from 0.5 to 3600 seconds.
        label: A description that operators see next to this client's sessions.

    Raises:
        ValueError: No address was provided, an argument is invalid, or two arguments conflict.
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
            raise ValueError(
                f"`timeout` is {timeout!r}, but must be more than 0 and at most {KEY_TIME:g} seconds"
            )
        if not 0.5 <= seconds(session_timeout) <= 3600:
            raise ValueError(
                f"`session_timeout` is {session_timeout!r}, but must be from 0.5 to 3600 seconds"
            )
        if token is not None and token_file is not None:
            raise ValueError("pass either `token` or `token_file`, but not both")
        if key and not cert:
            raise ValueError("`key` was passed without its certificate: pass `cert` as well")
        if token is None and token_file is None:
            token = os.getenv("ATOMIX_TOKEN") or None
            token_file = os.getenv("ATOMIX_TOKEN_FILE")
        own = (cert, key) if cert else (os.getenv("ATOMIX_TLS_CERT"), os.getenv("ATOMIX_TLS_KEY"))
        tls = (ca or os.getenv("ATOMIX_TLS_CA"), *own)
        addresses = parse_urls(os.getenv("ATOMIX_URL", "") if urls is None else urls, any(tls))
        is_secure = [address.startswith("https:") for address in addresses]
        if (ca or cert) and not all(is_secure):
            raise ValueError("`ca` and `cert` can't be used with an http:// URL: use https://")
        credentials = Credentials(token, token_file, tls if any(is_secure) else None)
        settings = Settings(addresses, credentials, seconds(timeout), seconds(session_timeout), label)
        self._link = Link(settings, is_url_implicit=urls is None)

    def __repr__(self) -> str:
        return f"<Client {','.join(self._link.settings.urls)}>"

    def map(self, path: str, type: ValueType[V] = None, *, key: ValueType[K] = None) -> Map[K, V]:
        """Returns a handle to the map at `path`.

        Args:
            path: The name of the map, such as `/prices`.
            type: The type of the map's values. See `Client` for the supported types.
            key: The type of the map's keys. Defaults to `str`.
        """
        return Map(self._link, path, _key_codec(key), codec_of(type))

    def set(self, path: str, type: ValueType[V] = None) -> Set[V]:
        """Returns a handle to the set at `path`, whose values are of the given `type`."""
        return Set(self._link, path, codec_of(type))

    def multimap(self, path: str, type: ValueType[V] = None, *, key: ValueType[K] = None) -> MultiMap[K, V]:
        """Returns a handle to the multimap at `path`, which has a set of values for each key.

        The arguments are the same as for `map`.
        """
        return MultiMap(self._link, path, _key_codec(key), codec_of(type))

    def queue(self, path: str, type: ValueType[V] = None) -> Queue[V]:
        """Returns a handle to the plain queue at `path`, whose items are of the given `type`."""
        return Queue(self._link, path, codec_of(type))

    def ids(self, path: str) -> IdGenerator:
        """Returns a handle to the generator of unique IDs at `path`."""
        return IdGenerator(self._link, path)

    def value(self, path: str, type: ValueType[V] = None) -> Value[V]:
        """Returns a handle to the resource at `path` that stores a single value of the given `type`."""
        return Value(self._link, path, codec_of(type))

    def number(self, path: str) -> Number:
        """Returns a handle to the counter at `path`, an integer that clients can change atomically."""
        return Number(self._link, path)

    def lock(self, path: str, *, timeout: Duration | None = None) -> Lock:
        """Returns a handle to the lock at `path`, without acquiring the lock.

        Args:
            path: The name of the lock, such as `/jobs/nightly`.
            timeout: How long to wait each time you acquire the lock before raising `NotAcquired`. By default,
                the wait is unlimited.
        """
        return Lock(self._link, path, timeout)

    def semaphore(
        self, path: str, permits: int | None = None, *, timeout: Duration | None = None
    ) -> Semaphore:
        """Returns a handle to the semaphore at `path`, without acquiring a permit.

        Args:
            path: The name of the semaphore.
            permits: The total number of permits. You must pass this unless the semaphore already exists. If
                it exists with a different number, the cluster rejects your requests for permits, unless that
                number came from `Semaphore.set_permits`.
            timeout: How long to wait each time you acquire permits before raising `NotAcquired`. By default,
                the wait is unlimited.
        """
        return Semaphore(self._link, path, permits, timeout)

    def rate_limiter(
        self, path: str, limit: int, period: Duration, *, burst: int | None = None
    ) -> RateLimiter:
        """Returns a handle to the rate limiter at `path`, which gives each key `limit` permits per `period`.

        Args:
            path: The name of the rate limiter, such as `/limits/logins`.
            limit: The number of permits that are refilled in each period.
            period: The length of the period, which can be up to 366 days.
            burst: The most permits that an idle key can take at once. Defaults to `limit`.
        """
        return RateLimiter(self._link, path, limit, period, burst)

    def election(self, path: str, type: ValueType[V] = None) -> Election[V]:
        """Returns a handle to the election at `path`, whose candidates provide data of the given `type`."""
        return Election(self._link, path, codec_of(type))

    def group(self, path: str, type: ValueType[V] = None) -> Group[V]:
        """Returns a handle to the group at `path`, whose members provide data of the given `type`."""
        return Group(self._link, path, codec_of(type))

    def shards(self, path: str, layout: int | Iterable[str], type: ValueType[V] = None) -> Shards[V]:
        """Returns a handle to the shards at `path`, without joining as a member.

        Args:
            path: The name of the shards, such as `/tenants`.
            layout: The number of shards, or a list of their names. The first member creates the shards with
                it. Later members must have the same layout, unless it was replaced with `Shards.set_layout`.
            type: The type of the data that members provide.
        """
        return Shards(self._link, path, layout, codec_of(type))

    def task_queue(self, path: str, type: ValueType[V] = None) -> TaskQueue[V]:
        """Returns a handle to the task queue at `path`, whose tasks have payloads of the given `type`."""
        return TaskQueue(self._link, path, codec_of(type))

    def topic(self, path: str, type: ValueType[V] = None) -> Topic[V]:
        """Returns a handle to the topic at `path`, whose messages are of the given `type`."""
        return Topic(self._link, path, codec_of(type))

    def journal(self, path: str, type: ValueType[V] = None) -> Journal[V]:
        """Returns a handle to the journal at `path`, whose items are of the given `type`.

        Unlike other resources, a journal doesn't exist until someone calls `Journal.create`.
        """
        return Journal(self._link, path, codec_of(type))

    def transaction(self) -> Transaction:
        """Starts a transaction, which changes several resources atomically.

        If the transaction's writes depend on its reads, you should use `transact` instead, which retries
        automatically after a conflict.
        """
        return Transaction(self._link)

    async def transact(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        """Runs `function` in a transaction, commits the transaction, and returns the function's result.

        If a concurrent write changes something that the function read, the function is called again with a
        new transaction. It should therefore have no side effects outside the transaction. If the function
        raises an exception, the transaction isn't committed. A function that only reads needs no commit.

        The function sees one consistent state, plus its own writes. Each `get` is a request, so you should
        read many keys of a map with `MapWithin.get_many`. That matters most for keys that are absent: on a
        busy cluster, each separate read of an absent key or a counter checks all earlier reads again.

        Raises:
            Conflict: The conflicts continued beyond the client's `timeout`.
            Unmet: A condition that the function added is false. This error isn't retried.
        """
        deadline = now() + self._link.settings.timeout
        pauses = backoff()
        while True:
            try:
                async with self.transaction() as transaction:
                    result: T = await _bridge.result_of(function(transaction))
                    transaction._end_if_only_read()
                    return result
            except Conflict:
                if now() > deadline:
                    raise
            await _bridge.sleep(next(pauses))

    async def retry(self, error: Unknown) -> Any:
        """Resends the write that failed with `error`, without the risk of applying it twice.

        The client reuses the write's idempotency key. If the cluster already applied the write, it responds
        with the original result instead of applying the write again.

        You must retry within nine minutes of the first attempt. After that, the cluster may forget the key,
        so this method raises `Unknown` without sending anything.

        Returns:
            The result of the original write. For a transaction, this is the result of `Transaction.commit`.

        Raises:
            Unknown: The outcome is still unknown, or the write can't be resent because it has no idempotency
                key. For example, `Attempt.done` doesn't use one.
            Lost: The write or this call is under a guard that has been lost. A write that hasn't taken effect
                may also be rejected once its guard is released or its task is finished, so retry it first.
        """
        request = error._request
        if request is None or request.protection is None:
            raise error
        request.protection.begin_retry(await find_guards(self._link))
        return request.parse(await send_write(self._link, request))

    async def close(self) -> None:
        """Releases everything that this client holds, and closes its watches and views.

        This method returns within a few seconds, even if the cluster is unreachable. Later requests raise
        `Closed`. A client is also closed automatically when the interpreter exits normally.
        """
        leave_guards(lambda guard: guard.link is self._link and not guard.is_block)
        await _bridge.run(self._link.close())

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
