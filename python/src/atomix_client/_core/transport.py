"""Connections, retries and failover."""

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager

import httpx2

from .._errors import Closed, NotDone, Unavailable
from .._time import now
from .loop import is_given_up, log, spawn, within
from .outage import Outage
from .request import Reply, Request
from .settings import Identity, Settings

ATTEMPT_TIME = 2.0
"""Seconds for the first attempt. Each timeout lengthens the next, so that a slow cluster still serves."""
KEY_TIME = 540.0
"""Seconds for which a write is retried. The cluster keeps its receipt a minute longer."""
CALLS = 32
"""Maximum number of reads and writes in flight. Further ones wait, so that renewals get their turn."""
IDLE_TIME = 30.0
"""Seconds after which an unused connection is closed."""

BROKEN = (httpx2.RequestError, OSError)


def backoff() -> Iterator[float]:
    pause = 0.02
    while True:
        yield pause * random.uniform(0.5, 1.5)
        pause = min(pause * 2, 0.5)


def _is_untrusted(error: BaseException | None) -> bool:
    while error and not isinstance(error, ssl.SSLCertVerificationError):
        error = error.__cause__ or error.__context__
    return error is not None


class Transport:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.url = random.choice(settings.urls)
        self.is_closed = False
        self._outage = Outage()
        self._calls = asyncio.Semaphore(CALLS)
        # Each has one connection, and is reused only after a whole answer. So a cancellation can neither mix
        # answers nor leak a place in the library's pool.
        self._idle: dict[httpx2.AsyncHTTPTransport, tuple[str, Identity, asyncio.TimerHandle]] = {}

    def avoid(self, url: str) -> str:
        """Returns the address after one that has failed, and lets new calls begin there."""
        urls = self.settings.urls
        following = urls[(urls.index(url) + 1) % len(urls)]
        if self.url == url:
            self.url = following
        return following

    async def call(self, request: Request) -> Reply:
        """Sends a read or a write of the user, within the client's timeout."""
        deadline = min(now() + self.settings.timeout, request.created + KEY_TIME)
        async with self._calls:
            return await self.send(request, deadline)

    async def send(self, request: Request, deadline: float, attempt_time: float = ATTEMPT_TIME) -> Reply:
        """Tries the addresses in turn, one attempt at a time, until an answer is final."""
        url = self.url
        pauses = backoff()
        causes: dict[str, str] = {}
        untrusted = set()
        code = None
        while (left := deadline - now()) > 0:
            if self.is_closed:
                raise request.failure(Closed, "the client is closed")
            sent = now()
            try:
                reply = await within(min(left, request.wait + attempt_time), self._attempt(url, request))
            except httpx2.InvalidURL as error:
                raise request.failure(
                    NotDone, f"the path or the key does not fit into a URL: {error}"
                ) from None
            except BROKEN as error:
                causes[url] = str(error) or type(error).__name__
                self._outage.failed(sent, now(), f"{url}: {causes[url]}")
                if isinstance(error, TimeoutError):
                    attempt_time *= 1.5
                if _is_untrusted(error):
                    untrusted.add(url)
                if untrusted.issuperset(self.settings.urls):
                    raise request.failure(NotDone, f"{url}: {error}; check `ca` and the host name") from None
            else:
                if reply.is_transient and reply.status >= 500:
                    self._outage.failed(sent, now(), f"{url}: {reply.detail}")
                else:
                    self._outage.served(now())
                is_decided = not (request.is_write and reply.leaves_doubt)
                if reply.is_ok or (reply.code in request.accept and is_decided):
                    return reply
                if not reply.is_transient:
                    raise request.refusal(reply)
                causes[url] = reply.detail
                code = reply.code
            log.debug("%s %s has failed at %s: %s", request.method, request.route, url, causes[url])
            url = self.avoid(url)
            await asyncio.sleep(min(next(pauses), deadline - now()))
        tried = "; ".join(f"{url}: {cause}" for url, cause in causes.items()) or "no time was left to send it"
        raise request.failure(Unavailable, f"no server's HTTP address has served it in time ({tried})", code)

    async def _attempt(self, url: str, request: Request) -> Reply:
        was_in_doubt = request.is_in_doubt
        sent = now()
        async with self.exchange(url, request) as response:
            reply = Reply(
                response.status_code, await response.aread(), response.headers.get("etag", ""), sent
            )
        if reply.is_ok and reply.content and "json" not in response.headers.get("content-type", ""):
            raise ConnectionError("the answer is not that of Atomix's HTTP API")
        if not is_given_up():
            request.is_in_doubt = was_in_doubt or reply.is_ok or reply.leaves_doubt
        return reply

    @asynccontextmanager
    async def exchange(self, url: str, request: Request) -> AsyncIterator[httpx2.Response]:
        """Sends one attempt, and lends its response."""
        identity = request.identity = self._identity(request)
        headers = {"User-Agent": "atomix-client", "X-Requested-With": "atomix-client", **request.headers}
        if identity.token:
            headers["Authorization"] = f"Bearer {identity.token}"
        if request.content:
            headers["Content-Type"] = "application/json"

        async def trace(step: str, _: object) -> None:
            # A caller that has been told *not done* relies on this, should the library miss a cancellation.
            if step.endswith("send_request_headers.started"):
                if is_given_up():
                    raise asyncio.CancelledError
                request.is_in_doubt = True

        message = httpx2.Request(
            request.method,
            url + request.target,
            headers=headers,
            content=request.content,
            extensions={"trace": trace},
        )
        connection = self._connection(url, identity)
        is_reusable = False
        try:
            response = await connection.handle_async_request(message)
            try:
                yield response
                # A balancer of connections would lead the retry to the same server.
                is_reusable = response.is_closed and response.status_code < 429 and not self.is_closed
            finally:
                await response.aclose()
        finally:
            if is_reusable:
                expiry = asyncio.get_running_loop().call_later(IDLE_TIME, self._discard, connection)
                self._idle[connection] = (url, identity, expiry)
            else:
                spawn(connection.aclose())

    def _identity(self, request: Request) -> Identity:
        # The idempotency key of a write belongs to the credentials, so all attempts need the same ones.
        if request.identity and request.is_write and "Idempotency-Key" in request.headers:
            return request.identity
        return self.settings.credentials.current()

    def _connection(self, url: str, identity: Identity) -> httpx2.AsyncHTTPTransport:
        for connection, (its_url, its_identity, expiry) in reversed(self._idle.items()):
            if (its_url, its_identity) == (url, identity):
                expiry.cancel()
                del self._idle[connection]
                return connection
        # Without HTTPS, an empty context saves loading the system's certificates.
        tls = identity.tls or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        return httpx2.AsyncHTTPTransport(verify=tls, limits=httpx2.Limits(keepalive_expiry=IDLE_TIME))

    def _discard(self, connection: httpx2.AsyncHTTPTransport) -> asyncio.Task[None]:
        _, _, expiry = self._idle.pop(connection)
        expiry.cancel()
        return spawn(connection.aclose())

    def discard_idle(self) -> list[asyncio.Task[None]]:
        return [self._discard(connection) for connection in list(self._idle)]

    async def close(self) -> None:
        self.is_closed = True
        await asyncio.gather(*self.discard_idle(), return_exceptions=True)
