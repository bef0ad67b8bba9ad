"""Encrypts a connection in memory, so that it isn't tied to an event loop or to gevent's sockets."""

import ssl


class Tls:
    def __init__(self, context: ssl.SSLContext | None, host: str) -> None:
        self.is_established = False
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        context = context or ssl.create_default_context()
        self._session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)

    def encrypt(self, data: bytes = b"") -> bytes:
        """Returns the bytes to send for `data`, after any that the protocol itself has to send."""
        if data:
            self._session.write(data)
        return self._outgoing.read()

    def receive(self, data: bytes) -> None:
        self._incoming.write(data)

    def read(self) -> bytes | None:
        """Advances the handshake, and returns some plaintext. That is empty at the end, or `None` for now."""
        try:
            if not self.is_established:
                self._session.do_handshake()
                self.is_established = True
            return self._session.read(16 * 1024)
        except ssl.SSLWantReadError:
            return None
        except ssl.SSLZeroReturnError:
            return b""
