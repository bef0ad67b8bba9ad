"""Recognizes a URL that leads to a server's native port instead of its HTTP port.

The native port may just close a connection that speaks HTTP, as a proxy without servers does. To tell the two
apart, the client sends a handshake in the native protocol, which the server answers with a rejection.
"""

import asyncio
from collections import Counter
from contextlib import suppress

from .endpoint import Address, Endpoint, open_socket
from .loop import within
from .rejection import NATIVE_PORT, Rejected
from .wire import InvalidRequest

BROKEN_ATTEMPTS = 3
"""The number of broken connections to an address after which the client checks its protocol."""
CHECK_TIME = 1.0

_MAGIC = b"AtxF"
# The frame's length, its checksum, and a handshake for a Raft group that doesn't exist. The empty line makes
# an HTTP server reject the bytes instead of waiting for more.
_HANDSHAKE = _MAGIC + bytes.fromhex("09000000 9ef30c3c 01ffffffff00000000") + b"\r\n\r\n"


class PortCheck:
    def __init__(self) -> None:
        self._broken: Counter[Address] = Counter()
        self._native: set[Address] = set()

    async def explain(self, address: Address, error: OSError, timeout: float) -> OSError:
        """Returns `Rejected` if `error` came from a native port, and `error` otherwise."""
        if isinstance(error, TimeoutError | Rejected | InvalidRequest):
            return error
        self._broken[address] += 1
        if self._broken[address] >= BROKEN_ATTEMPTS:
            with suppress(OSError):
                if await within(min(timeout, CHECK_TIME), _is_native(address)):
                    self._native.add(address)
                    return Rejected("this is a server's native port, which doesn't speak HTTP", NATIVE_PORT)
        self._native.discard(address)
        return error

    def is_native(self, endpoint: Endpoint) -> bool:
        return bool(endpoint.addresses) and self._native.issuperset(endpoint.addresses)


async def _is_native(address: Address) -> bool:
    loop = asyncio.get_running_loop()
    with await open_socket(address) as end:
        await loop.sock_sendall(end, _HANDSHAKE)
        return await loop.sock_recv(end, len(_MAGIC)) == _MAGIC
