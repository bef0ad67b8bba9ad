"""Sends requests to the cluster, with connection pooling, retries and failover.

The first attempt of a call may run on the caller's thread, as `direct.py` describes.
"""

import asyncio
import math
import os
import random
import socket
import sys
from collections import Counter
from collections.abc import Iterator
from urllib.parse import urlencode

from .._errors import AtomixError, Closed, NotDone, Unavailable
from .._time import now
from . import direct
from .endpoint import Address, Endpoint
from .job import STALLED, Job
from .loop import log, within
from .numbering import STALE_NUMBER, Writers
from .outage import Outage
from .pool import Pool
from .port_check import PortCheck
from .rejection import CLIENT_CERTIFICATE, NATIVE_PORT, NO_ROUTE, Rejected, Rejections, check_proxy_rejection
from .request import Reply, Request
from .settings import Identity, Settings
from .slots import Slots
from .throttle import Throttle
from .wire import Wire

ATTEMPT_TIME = 2.0
"""The timeout of the first attempt, in seconds. It grows after each timeout, to allow for a slow cluster."""
RETRIES_PER_SECOND = 200
"""The rate at which all of a client's failed calls together try again, as far as their timeouts allow."""
KEY_TIME = 540.0
"""Maximum seconds for which a write is retried. The cluster keeps its idempotency record a minute longer."""
TARGET_BYTES = 64 * 1024
"""The maximum size of a request's path and query. By default, a server rejects anything longer."""
WARNING_INTERVAL = 20.0
"""Minimum seconds between two warnings about rejected attempts."""

_HEADERS = [
    "User-Agent: atomix-client",
    "X-Requested-With: atomix-client",
    # Without this header, a proxy is allowed to compress the response.
    "Accept-Encoding: identity",
    "Atomix-Accept: tagged",
]


def backoff() -> Iterator[float]:
    pause = 0.02
    while True:
        yield pause * random.uniform(0.5, 1.5)
        pause = min(pause * 2, 0.5)


def _this_process() -> dict[str, object]:
    program = os.path.basename(sys.argv[0] if sys.argv else "") or "python"
    # Operators see only the first 200 bytes, and a longer name could make the headers too large.
    program, host = (it[:200].encode(errors="replace").decode() for it in (program, socket.gethostname()))
    return {"program": program, "host": host, "pid": os.getpid()}


class Transport:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.url = random.choice(settings.urls)
        self.process = _this_process()
        """What operators see about this process. Its requests and its sessions must report the same."""
        self._headers = [*_HEADERS, f"Atomix-Process: {urlencode(self.process)}"]
        self.is_closed = False
        self.has_reached_cluster = False
        """Whether the cluster has ever responded, which shows that the client's settings were right."""
        self.throttle = Throttle()
        self.slots = Slots()
        self._writers = Writers()
        self._warned_at = -math.inf
        self._pausing: Counter[bool] = Counter()
        """The numbers of reads and of writes that are pausing before a retry, by `Request.is_write`."""
        self._outage = Outage()
        self._ports = PortCheck()
        self._endpoints = {url: Endpoint(url) for url in settings.urls}
        self._pool = Pool()

    def avoid(self, url: str, address: Address | None) -> str:
        """Steers new attempts away from a server that failed. Returns the URL to try next."""
        if address:
            self._endpoints[url].avoid(address)
        # The idle connections may lead to the same server, even through a load balancer.
        self._pool.discard(url)
        urls = self.settings.urls
        following = urls[(urls.index(url) + 1) % len(urls)]
        if self.url == url:
            self.url = following
        return following

    def track_rejections(self, began: float) -> Rejections:
        return Rejections(self._endpoints, began)

    def rejection_error(self, request: Request, url: str, rejected: Rejected) -> AtomixError | None:
        """Returns the error for a request that every server rejects, or `None` if it should be retried."""
        if rejected.reason is NO_ROUTE and self.has_reached_cluster:
            # The URL worked before, so this is an outage.
            return None
        # Applications rely on `except Unavailable` to get through a late certificate rotation.
        kind = Unavailable if rejected.reason is CLIENT_CERTIFICATE else NotDone
        error = request.failure(kind, f"{url}: {rejected}")
        if isinstance(error, Unavailable):
            error._is_certificate_rejected = True
        return error

    def warn_of_rejection(self, error: AtomixError) -> None:
        if now() >= self._warned_at + WARNING_INTERVAL:
            self._warned_at = now()
            log.warning("the client keeps retrying a rejected request: %s", error)

    def overtime(self, wait: float) -> float:
        """Returns how long to allow for a response after a wait of `wait` seconds has elapsed.

        This is enough for one full attempt and a short one on the next server. A call that doesn't wait gets
        the client's whole timeout instead.
        """
        return ATTEMPT_TIME * 1.5 if wait else self.settings.timeout

    def call(self, request: Request) -> Job[Reply]:
        """Returns a job that sends an application's request, within the client's timeout plus its `wait`."""
        deadline = min(now() + self.settings.timeout + request.wait, request.created + KEY_TIME)
        request.is_call = True
        work = self.send(request, deadline)
        return Job(
            work, deadline - now(), lambda: request.failure(Unavailable, STALLED), is_direct=not request.wait
        )

    async def send(self, request: Request, deadline: float, attempt_time: float = ATTEMPT_TIME) -> Reply:
        """Tries the servers one at a time, until one gives a final response or the deadline passes."""
        url = ""
        pauses = backoff()
        causes: dict[str, str] = {}
        rejections = None
        code = None
        began_in_doubt = request.is_in_doubt
        while release := await self.slots.take(request, deadline):
            sent = now()
            try:
                if self.is_closed:
                    raise request.failure(Closed, "the client is closed")
                request.check()
                url, pause = self.throttle.soonest(self.settings.urls, url or self.url, request)
                limit = min(deadline, sent + request.wait + attempt_time)
                outcome = None if pause else await self._try(url, request, limit)
            finally:
                release()
            if isinstance(outcome, Reply) and self._is_answer(url, request, outcome):
                return outcome
            await direct.move()
            if outcome is None:
                causes.setdefault(url, "it responded with status 429, and `Retry-After` hasn't passed")
                await asyncio.sleep(min(pause, 1, deadline - sent))
                continue
            failure = None
            if isinstance(outcome, OSError):
                failure = outcome
                # If the deadline cut this attempt short, keep the previous error, which is more informative.
                if url not in causes or now() < deadline:
                    causes[url] = str(failure) or type(failure).__name__
                self._outage.failed(sent, now(), f"{url}: {causes[url]}")
                if isinstance(failure, TimeoutError):
                    attempt_time *= 1.5
            else:
                causes[url], code = outcome.detail, outcome.code
            log.debug("%s %s failed at %s: %s", request.method, request.route, url, causes[url])
            following = self.avoid(url, request.address)
            rejections = rejections or self.track_rejections(sent)
            if rejected := rejections.add(url, request.address, failure):
                if rejected.reason is NATIVE_PORT and all(
                    map(self._ports.is_native, self._endpoints.values())
                ):
                    # The attempts before the check went to the same ports.
                    request.is_in_doubt = began_in_doubt
                self._give_up(request, url, rejected)
            url = following
            await self._pause(request, next(pauses), deadline)
        tried = (
            "; ".join(f"{url}: {cause}" for url, cause in causes.items())
            or "the timeout expired before the request could be sent"
        )
        raise request.failure(
            Unavailable, f"the request didn't succeed on any server in time ({tried})", code
        )

    async def _pause(self, request: Request, seconds: float, deadline: float) -> None:
        """Sleeps before a retry. Spreads out the retries of a crowd of calls, but never delays a renewal."""
        crowd = self._pausing[request.is_write] if request.is_call else 0
        spread = min(crowd / RETRIES_PER_SECOND, (deadline - now()) / 2)
        self._pausing[request.is_write] += 1
        try:
            await asyncio.sleep(min(max(seconds, spread), deadline - now()))
        finally:
            self._pausing[request.is_write] -= 1

    async def _try(self, url: str, request: Request, deadline: float) -> Reply | OSError:
        """Makes one attempt, and returns its response or the reason why it has none."""
        was_in_doubt = request.is_in_doubt
        try:
            while True:
                request.take_number(self._writers)
                reply = await self._attempt(url, request, deadline)
                if reply.is_ok or reply.code != STALE_NUMBER or request.is_in_doubt:
                    return reply
                request.renumber(self._writers)
        except OSError as error:
            if direct.is_interruption(error):
                raise
            await direct.move()
            failure = await self.explain(request, error, deadline)
        if isinstance(failure, Rejected):
            request.is_in_doubt = was_in_doubt
        return failure

    async def explain(self, request: Request, error: OSError, deadline: float) -> OSError:
        """Returns the error of a failed attempt, or a better one if the URL has the wrong port."""
        if self.has_reached_cluster or not request.address:
            return error
        return await self._ports.explain(request.address, error, deadline - now())

    def _is_answer(self, url: str, request: Request, reply: Reply) -> bool:
        """Returns whether the caller gets `reply`, or `False` to try again. Raises a final error."""
        if reply.status >= 500 and reply.is_transient:
            self._outage.failed(reply.sent, now(), f"{url}: {reply.detail}")
        else:
            self._outage.served(now())
        if reply.is_ok:
            return True
        is_accepted = reply.code in request.accept or reply.reason in request.accept
        if is_accepted and not (request.is_write and reply.leaves_doubt):
            return True
        if not reply.is_transient:
            raise request.refusal(reply)
        return False

    def _give_up(self, request: Request, url: str, rejected: Rejected) -> None:
        """Raises the error for a request that every server rejects, unless the request should keep trying."""
        if error := self.rejection_error(request, url, rejected):
            is_wait = request.wait or request.is_hurried
            if not (rejected.reason is CLIENT_CERTIFICATE and is_wait and self.has_reached_cluster):
                raise error
            self.warn_of_rejection(error)

    async def _attempt(self, url: str, request: Request, deadline: float) -> Reply:
        was_in_doubt = request.is_in_doubt
        sent = now()
        wire = await self.begin(url, request, deadline)
        try:
            content = await wire.read_body()
            status, headers = wire.status, wire.headers
            version = headers.get(b"atomix-read-version", b"")
            read_version = int(version) if version.isdigit() else None
            etag = headers.get(b"etag", b"").decode("latin-1")
            reply = Reply(status, content, etag, sent, read_version, cluster=wire.cluster)
            if reply.is_ok and content:
                if b"json" not in headers.get(b"content-type", b""):
                    raise ConnectionError("the response isn't from the Atomix HTTP API")
                wire.check_tagged()
        except BaseException:
            wire.close()
            raise
        # Don't reuse a connection after a status of 429 or higher. A load balancer that balances connections
        # would send the retry to the same server.
        if status < 429 and wire.recycle():
            self._pool.add(wire, url, request.identity)
        else:
            wire.close()
        if status >= 429:
            await direct.move()
            self.throttle.note(url, request, status, headers)
        if reply.is_ok or (reply.problem and reply.code != "no-route"):
            self.has_reached_cluster = True
        else:
            check_proxy_rejection(reply)
        request.is_in_doubt = was_in_doubt or reply.is_ok or reply.leaves_doubt
        return reply

    async def begin(self, url: str, request: Request, deadline: float) -> Wire:
        """Sends one attempt, unless the deadline has passed. The caller owns the returned connection."""
        endpoint = self._endpoints[url]
        target = endpoint.prefix + request.target
        if len(target) > TARGET_BYTES:
            too_long = request.failure(NotDone, "the path or key is too long to fit in a URL")
            too_long._is_too_large = True
            raise too_long
        # Idempotency keys are scoped to the credentials, so every attempt of a write must use the same ones.
        if not (request.identity and request.is_write and "Idempotency-Key" in request.headers):
            request.identity = await self.settings.credentials.current()
        identity = request.identity
        lines = [f"{request.method} {target} HTTP/1.1", f"Host: {endpoint.authority}", *self._headers]
        lines += map(": ".join, request.headers.items())
        if identity.token:
            lines.append(f"Authorization: Bearer {identity.token}")
        if request.content:
            lines.append("Content-Type: application/json")
        if request.content or request.method in ("POST", "PUT", "PATCH"):
            lines.append(f"Content-Length: {len(request.content or b'')}")
        wire = self._pool.take(url, identity) or Wire()
        request.address = wire.address
        was_in_doubt = request.is_in_doubt
        try:
            if not wire.is_open:
                await direct.move()
                try:
                    await within(deadline - now(), self._connect(wire, endpoint, request, identity))
                except TimeoutError:
                    if not endpoint.addresses:
                        raise TimeoutError(f"the DNS lookup of {endpoint.host} hasn't finished") from None
                    raise
            request.check()
            # Set the flag before checking the clock. A caller in another thread that finds the flag clear
            # after the deadline reports the write as not done, so we must never send it after that.
            request.is_in_doubt = True
            if now() >= deadline:
                request.is_in_doubt = was_in_doubt
                await direct.move()
                raise TimeoutError("the timeout expired before the request could be sent")
            request.is_repeated |= was_in_doubt
            wire.deadline = deadline
            wire.send(lines, request.content)
        except BaseException:
            wire.close()
            raise
        return wire

    async def _connect(self, wire: Wire, endpoint: Endpoint, request: Request, identity: Identity) -> None:
        for other in self._endpoints.values():
            other.prefetch()
        end, wire.address = await endpoint.connect()
        # A frozen server accepts the connection and stalls in the TLS handshake, so note the address first.
        request.address = wire.address
        await wire.connect(end, endpoint, identity.tls)

    def discard_idle(self) -> None:
        self._pool.clear()

    def close(self) -> None:
        self.is_closed = True
        self._pool.close()
