"""Requests to the HTTP API, and how to interpret their responses.

A request may be sent several times, and each time is an *attempt*. A write is *in doubt* if one of its
attempts may have taken effect. A write that fails while in doubt raises `Unknown` rather than `NotDone`.
"""

import json
import re
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any
from urllib.parse import quote

from .._errors import (
    AtomixError,
    Denied,
    Dropped,
    Fenced,
    Lost,
    Moved,
    NotDone,
    ResultLost,
    Unavailable,
    Unknown,
    UnknownPosition,
)
from .._tagged import dumps, serialize, tag, untag, untag_response
from .._time import milliseconds, now
from .endpoint import Address
from .numbering import STALE_NUMBER, Writer, Writers
from .settings import Identity

NO_BODY: Any = object()
MAX_FENCES = 32
"""The most fences that a gateway accepts with one write."""
SINGLE_FENCE_ROUTES = ("maps/", "values/", "numbers/", "queues/push/", "queues/pop/", "transactions")
"""The routes for which even a 0.2.0 gateway accepts one fence."""
_JOURNAL_WRITES = ("journals/advance/", "journals/append/", "journals/trim/")
_FENCED_ROUTES = (
    *SINGLE_FENCE_ROUTES,
    *_JOURNAL_WRITES,
    "multimaps/",
    "sets/",
    "tasks/submit/",
    "topics/messages/",
)

_VERDICTS = {"not-found", "condition-failed", "refused", "fenced", "wrong-kind", "lost"}
"""Error codes that give the cluster's final decision on a write, which also covers all earlier attempts."""
_TURNED_AWAY = {401, 403, 429, 501, 507}
"""Statuses for which this attempt had no effect.

A server reports their effect as `unknown` only because it can't rule out an earlier attempt.
"""
_ERRORS = {"unauthenticated": Denied, "forbidden": Denied, "fenced": Fenced, "lost": Lost}
_REASONS = {"dropped": Dropped, "reader-moved": Moved, "unknown-position": UnknownPosition}
_NOT_DIGIT = re.compile(r"\D")

_quoted_route = lru_cache(256)(quote)


def _parameter(value: object) -> str:
    if value is True:
        return "true"
    return quote(value if isinstance(value, str) else dumps(value), safe="")


@dataclass
class Reply:
    status: int
    content: bytes
    etag: str = ""
    sent: float = 0
    """A time just before this attempt was sent. Validities are measured from here."""
    read_version: int | None = None
    """The version of the state that a read-only transaction saw."""
    is_tagged: bool = True
    """Whether `content` is tagged JSON. Only a value that an `update` has yet to write can be plain."""
    cluster: bytes | None = None
    """The ID of the cluster that responded, if its server reports one."""

    @cached_property
    def json(self) -> Any:
        return json.loads(self.content) if self.content else None

    @cached_property
    def data(self) -> Any:
        """The body of a response that has the API's own fields."""
        return untag_response(self.json) if b'"$' in self.content else self.json

    @property
    def value(self) -> Any:
        """The body of a response that is a stored value."""
        return untag(self.json) if b'"$' in self.content else self.json

    @cached_property
    def problem(self) -> dict[str, Any]:
        """The error body from an Atomix server. Empty for a success, or for an error from a proxy."""
        try:
            return (
                self.json
                if self.status >= 400 and isinstance(self.json, dict) and "effect" in self.json
                else {}
            )
        except ValueError:
            return {}

    @property
    def version(self) -> int:
        # A proxy that compresses the response may add a prefix or a suffix to the ETag.
        return int(_NOT_DIGIT.split(self.etag.removeprefix("W/").strip('"'), maxsplit=1)[0])

    @property
    def code(self) -> str | None:
        return self.problem.get("code")

    @property
    def reason(self) -> str | None:
        return self.problem.get("reason")

    @property
    def is_ok(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_transient(self) -> bool:
        return self.status in (408, 429, 503, 504) or (self.status >= 500 and not self.problem)

    @property
    def leaves_doubt(self) -> bool:
        """Whether the attempt may have taken effect despite this error response."""
        if not self.problem:
            return self.status >= 500
        is_turned_away = self.status in _TURNED_AWAY or self.code == STALE_NUMBER
        return self.problem["effect"] != "not-done" and not is_turned_away

    @property
    def detail(self) -> str:
        text = " ".join(self.content[:200].decode(errors="replace").split())
        return str(self.problem.get("detail", f"status {self.status}: {text}"))


class Request:
    """One API call, including the state that its attempts share.

    `accept` lists error codes and reasons to return as ordinary replies instead of raising an exception.
    `wait` is the number of seconds for which a server may hold the request before it responds.
    """

    takes_number = True
    """Whether the route stores an idempotency record for each key, so that numbering saves space."""

    def __init__(
        self,
        method: str,
        route: str,
        query: Mapping[str, object] | None = None,
        body: Any = NO_BODY,
        *,
        headers: Mapping[str, str] | None = None,
        accept: tuple[str, ...] = (),
        wait: float = 0,
        is_write: bool = False,
    ) -> None:
        self.content: bytes | None
        self.content, is_tagged = (None, False) if body is NO_BODY else serialize(body)
        fields: dict[str, Any] = {**(query or {}), "tagged": is_tagged or None}
        if is_tagged and fields.get("json_key"):
            fields["key"] = dumps(tag(json.loads(fields["key"])))
        parameters = [f"{name}={_parameter(it)}" for name, it in fields.items() if it is not None]
        self.method = method
        self.route = route
        self.target = f"/v1/{_quoted_route(route)}?{'&'.join(parameters)}".removesuffix("?")
        self.headers = dict(headers or {})
        self.accept = accept
        self.wait = wait
        self.is_write = is_write
        self.created = now()
        self.is_in_doubt = False
        self.is_repeated = False
        """Whether an attempt was sent while an earlier one with the same key could still take effect."""
        self._needs_number = False
        self._writer: Writer | None = None
        self.is_call = False
        """Whether this is a read or write of the application, rather than a request of the client itself."""
        self.is_hurried = False
        """Whether the current attempt must not wait in the cluster, because too many others are waiting."""
        self.identity: Identity | None = None
        self.address: Address | None = None
        """The address that the latest attempt connected to, if it got that far."""
        self.parse: Callable[[Reply], Any] = lambda _: None
        self.max_fences = MAX_FENCES if route.startswith(_FENCED_ROUTES) else 0
        self.completes: Sequence[object] = ()
        """The holdings of the tasks that the body completes."""
        self.is_fenced = False
        """Whether the body requires that a guard is held."""
        self.check: Callable[[], None] = lambda: None
        """Runs just before each attempt is sent, and raises an error to prevent it."""
        self.protection: Any = None
        self.without_result: Callable[[str], Request] | None = None
        """For a request with a task's result, builds one that gives a reason for dropping it instead."""

    def add_parameter(self, parameter: str) -> None:
        self.target += f"{'&' if '?' in self.target else '?'}{parameter}"

    def prepare(self) -> None:
        """A hook that runs before each attempt."""

    def keyed(self) -> "Request":
        """Marks this request as a write, and gives it a new idempotency key so that it applies at most once.

        A numbered key is only chosen at the next attempt, so that a waiting write holds no writer.
        """
        self.release_writer()
        self.is_write = True
        self.is_repeated = False
        self._needs_number = self.takes_number
        if not self.takes_number:
            self.headers["Idempotency-Key"] = secrets.token_hex(16)
        return self

    def take_number(self, writers: Writers) -> None:
        """Chooses the numbered key that `keyed` has asked for, if any."""
        if self._needs_number:
            self._needs_number = False
            writer = self._writer = writers.take()
            self.headers["Idempotency-Key"] = writer.next_key()

    def release_writer(self) -> None:
        """Gives up this write's record. Call this only once the caller knows the outcome, and so won't retry.

        The writer of a repeated write is abandoned instead. An earlier attempt may still be on its way
        through a 0.2.0 gateway, which ignores numbers, and only the record can stop that attempt.
        """
        writer, self._writer = self._writer, None
        if writer and not self.is_repeated:
            writer.release()

    def renumber(self, writers: Writers) -> None:
        """Switches to a new writer, after the cluster has rejected the only attempt for its number."""
        writers.forget()
        self._writer = None
        self.keyed()

    @contextmanager
    def settling(self) -> Iterator[None]:
        """Releases the writer if the block gives the caller a reply, or an error that leaves no doubt."""
        try:
            yield
        except AtomixError:
            if not self.is_in_doubt:
                self.release_writer()
            raise
        self.release_writer()

    def failure(self, kind: type[AtomixError], detail: str, code: str | None = None) -> AtomixError:
        """Returns an error of class `kind`, or `Unknown` if this is a write that may have taken effect."""
        if self.is_write and self.is_in_doubt:
            error = Unknown(f"{self.method} {self.route} may have taken effect: {detail}", code)
            error._request = self
            return error
        detail = detail.partition("; an earlier request with this key may have taken effect")[0]
        return kind(f"{self.method} {self.route}: {detail}", code)

    def refusal(self, reply: Reply) -> AtomixError:
        if reply.problem.get("effect") == "done":
            return ResultLost(reply.detail, reply.code)
        if reply.code in _VERDICTS and not reply.leaves_doubt:
            self.is_in_doubt = False
        kind = Unavailable if reply.is_transient else _ERRORS.get(reply.code or "", NotDone)
        error = self.failure(_REASONS.get(reply.reason or "", kind), reply.detail, reply.code)
        if isinstance(error, Dropped):
            error.oldest = int(reply.problem["position"])
        if reply.reason in ("queue-full", "journal-full"):
            error._is_shortage = True
        error._is_too_large = reply.status in (413, 414, 431)
        error._is_permanent = reply.reason == "permanent"
        return error


class Poll(Request):
    """One long-poll request in a wait that ends at `until`. A server holds it for at most `wait` seconds.

    A frozen server looks just like one that is holding the request. Each attempt therefore waits for only a
    third of the remaining time, which leaves time to get past two frozen servers. This rule never shortens an
    attempt to less than a second.
    """

    def __init__(self, *arguments: Any, until: float, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._until = until
        self._longest_wait = self.wait
        self._plain_target = self.target

    def prepare(self) -> None:
        left = max(0, self._until - now())
        self.wait = 0 if self.is_hurried else min(self._longest_wait, left, max(1, left / 3))
        self.target = self._plain_target
        if self.wait:
            self.add_parameter(f"wait_ms={milliseconds(self.wait)}")
