"""Resolves one of the cluster's URLs to IP addresses, and chooses which address to connect to."""

import asyncio
import ipaddress
import math
import socket
from collections import Counter
from collections.abc import Container
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import quote, urljoin, urlsplit

from .._time import now
from .loop import happens, spawn

NEXT_ADDRESS = 0.25
"""Seconds after which a connection attempt to the next address starts in parallel, as RFC 8305 recommends."""
LOOKUP_WAIT = 0.25
"""Seconds that a new connection waits for a DNS lookup before it uses the result of the previous one."""
LOOKUP_REPEAT = 2.0
"""Seconds after which a new connection starts another lookup, in case the running one is stuck."""


class Address(NamedTuple):
    family: int
    sockaddr: tuple[Any, ...]


class Endpoint:
    """One URL. New connections prefer the address that failed least recently, so retries reach them all."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.is_secure = parts.scheme == "https"
        usual_port = 443 if self.is_secure else 80
        self.host = (parts.hostname or "").encode("idna").decode()
        self.port = parts.port or usual_port
        name = f"[{self.host}]" if ":" in self.host else self.host
        self.authority = name if self.port == usual_port else f"{name}:{self.port}"
        self.prefix = quote(urljoin("/", parts.path).rstrip("/"), safe="/%:@!$&'()*+,;=")
        self.addresses: list[Address] = []
        with suppress(ValueError):
            family = socket.AF_INET6 if ipaddress.ip_address(self.host).version == 6 else socket.AF_INET
            self.addresses = [Address(family, (self.host, self.port))]
        self._is_name = not self.addresses
        self._failed_at: dict[Address, float] = {}
        self._unreachable_at: dict[Address, float] = {}
        self._lookup_started = -math.inf
        self._lookup_finished = asyncio.Event()
        self._lookup_error = ""

    def avoid(self, address: Address) -> None:
        """Makes new connections try all other addresses before this one."""
        self._failed_at[address] = now()

    def has_tried_all(self, tried: Container[Address | None], since: float) -> bool:
        """Returns whether every address is either in `tried` or was found unreachable after `since`."""
        return all(it in tried or self._unreachable_at.get(it, -math.inf) >= since for it in self.addresses)

    def prefetch(self) -> None:
        """Starts the first lookup, so that a failover to this URL doesn't have to wait for one."""
        if self._is_name and self._lookup_started == -math.inf:
            self._start_lookup()

    async def connect(self) -> tuple[socket.socket, Address]:
        """Returns a TCP connection to the first address that accepts one. The caller must close it."""
        if self._is_name:
            await self._resolve()
        waiting = sorted(self.addresses, key=self._last_failure)
        racing: dict[asyncio.Task[socket.socket], Address] = {}
        errors: list[BaseException] = []
        try:
            while waiting or racing:
                if waiting:
                    address = waiting.pop(0)
                    racing[spawn(open_socket(address))] = address
                done, _ = await asyncio.wait(
                    racing, timeout=NEXT_ADDRESS if waiting else None, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    self._unreachable_at[address] = now()
                for task in done:
                    finished = racing.pop(task)
                    if not (error := task.exception()):
                        self._unreachable_at.pop(finished, None)
                        return task.result(), finished
                    self._unreachable_at[finished] = now()
                    errors.append(error)
        finally:
            for task in racing:
                if not task.cancel() and not task.cancelled() and not task.exception():
                    task.result().close()
        raise ConnectionError(", ".join(map(str, errors)))

    def _last_failure(self, address: Address) -> float:
        return max(self._failed_at.get(address, -math.inf), self._unreachable_at.get(address, -math.inf))

    async def _resolve(self) -> None:
        if self._lookup_finished.is_set() or now() > self._lookup_started + LOOKUP_REPEAT:
            self._start_lookup()
        if self.addresses:
            await happens(self._lookup_finished, self._lookup_started + LOOKUP_WAIT - now())
        else:
            await self._lookup_finished.wait()
        if not self.addresses:
            raise ConnectionError(f"can't resolve {self.host}: {self._lookup_error}")

    def _start_lookup(self) -> None:
        # A lookup can take longer than an attempt, so it runs separately and later attempts use its result.
        self._lookup_started = now()
        self._lookup_finished.clear()
        spawn(self._look_up())

    async def _look_up(self) -> None:
        try:
            loop = asyncio.get_running_loop()
            found = await loop.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)
            self.addresses = _alternate_families([Address(it[0], it[4]) for it in found])
        except OSError as error:
            self._lookup_error = str(error)
            # Keep the old addresses during a temporary DNS failure, but not if the name no longer exists.
            if error.errno != socket.EAI_AGAIN:
                self.addresses = []
        finally:
            self._lookup_finished.set()
        for times in (self._failed_at, self._unreachable_at):
            for address in times.keys() - self.addresses:
                del times[address]


def _alternate_families(addresses: list[Address]) -> list[Address]:
    """Interleaves IPv6 and IPv4, so that a network that drops one of them causes only one delay."""
    seen: Counter[int] = Counter()
    ranks = {}
    for address in dict.fromkeys(addresses):
        ranks[address] = seen[address.family]
        seen[address.family] += 1
    return sorted(ranks, key=ranks.__getitem__)


async def open_socket(address: Address) -> socket.socket:
    # asyncio only sets TCP_NODELAY on a socket that was created with an explicit IPPROTO_TCP.
    end = socket.socket(address.family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        end.setblocking(False)
        await asyncio.get_running_loop().sock_connect(end, address.sockaddr)
    except BaseException:
        end.close()
        raise
    return end
