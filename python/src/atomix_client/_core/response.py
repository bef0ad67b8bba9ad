"""Collects the responses on one connection as httptools parses them."""

from httptools import HttpParserCallbackError, HttpParserError, HttpParserUpgrade, HttpResponseParser

from .loop import is_io_thread

HEAD_BYTES = 100 * 1024
"""The maximum size of a response's status line and headers."""


class ResponseReader:
    """The part of the current response that has arrived so far. The parser calls the `on_` methods."""

    def __init__(self) -> None:
        self.status = 0
        self.headers: dict[bytes, bytes] = {}
        """The header values by lowercase name."""
        self.chunks: list[bytes] = []
        """The parts of the body that nobody has taken yet."""
        self.has_head = False
        self.is_complete = False
        self.keeps_alive = False
        self._head_bytes = 0
        self._parser = HttpResponseParser(self)
        # A client must accept a header that is folded over several lines (RFC 9112, section 5.2), and nginx
        # ends such lines with a bare LF. The other leniencies could make one response run into the next.
        self._parser.set_dangerous_leniencies(lenient_headers=True, lenient_optional_cr_before_lf=True)

    def expect_next(self) -> None:
        self.has_head = self.is_complete = False
        self._head_bytes = 0

    def feed(self, data: bytes) -> None:
        """Parses more bytes. Raises `ConnectionError` if they are invalid or follow a complete response."""
        try:
            self._parser.feed_data(data)
        except (HttpParserError, HttpParserUpgrade) as error:
            # The parser wraps whatever the methods below raise, even a `KeyboardInterrupt`.
            if isinstance(error, HttpParserCallbackError) and error.__context__ and not is_io_thread():
                raise error.__context__ from None
            raise ConnectionError(f"the response isn't valid HTTP: {error}") from None
        if not self.has_head:
            self._head_bytes += len(data)
            if self._head_bytes > HEAD_BYTES:
                raise ConnectionError("the response's headers are too large")

    def feed_eof(self) -> None:
        """Completes a body that has neither a length nor chunks, and so ends with its connection."""
        is_chunked = b"chunked" in self.headers.get(b"transfer-encoding", b"").lower()
        if self.has_head and not is_chunked and b"content-length" not in self.headers:
            self.is_complete = True

    def on_message_begin(self) -> None:
        if self.is_complete:
            raise ConnectionError("the server sent a second response")
        self.headers = {}

    def on_header(self, name: bytes, value: bytes) -> None:
        # The parser also reports trailers, which follow the body.
        if not self.has_head:
            self.headers[name.lower()] = value.strip()

    def on_headers_complete(self) -> None:
        # Skip informational responses, such as 103 Early Hints.
        if (status := self._parser.get_status_code()) >= 200:
            self.status = status
            self.has_head = True
            self.keeps_alive = self._parser.should_keep_alive()

    def on_body(self, chunk: bytes) -> None:
        self.chunks.append(chunk)

    def on_message_complete(self) -> None:
        self.is_complete = self.has_head
