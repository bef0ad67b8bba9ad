"""A call of the HTTP API with all its attempts, and the meaning of its answers."""

import json
import re
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any
from urllib.parse import quote, urlencode

from .._codec import dumps
from .._errors import AtomixError, Denied, Fenced, Lost, NotDone, ResultLost, Unavailable, Unknown
from .._time import milliseconds, now
from .endpoint import Address
from .settings import Identity

NO_BODY: Any = object()

_VERDICTS = {"not-found", "condition-failed", "refused", "fenced", "wrong-kind", "lost"}
"""Refusals that the cluster has decided for all attempts of a write."""
_TURNED_AWAY = {401, 403, 429, 501, 507}
"""Statuses whose effect is `unknown` only because the server can't rule out an earlier attempt."""
_ERRORS = {"unauthenticated": Denied, "forbidden": Denied, "fenced": Fenced, "lost": Lost}
_FULL_QUEUE = re.compile(
    r"not done: the queue is full|then\[\d+] \(.*\): not done: the queue is full; nothing was changed"
)
"""The whole detail of a write or transaction that a full queue rejected. No error code identifies that case,
and a partial match could be a key, path or stored value."""


@dataclass
class Reply:
    status: int
    content: bytes
    etag: str = ""
    sent: float = 0
    """A moment before this attempt was sent."""

    @cached_property
    def data(self) -> Any:
        return json.loads(self.content) if self.content else None

    @cached_property
    def problem(self) -> dict[str, Any]:
        """The error of a server. It is empty for a success, and for the error of a proxy."""
        try:
            return (
                self.data
                if self.status >= 400 and isinstance(self.data, dict) and "effect" in self.data
                else {}
            )
        except ValueError:
            return {}

    @property
    def version(self) -> int:
        # A proxy that compresses may add a prefix or a suffix.
        return int(self.etag.removeprefix("W/").strip('"').partition("-")[0])

    @property
    def code(self) -> str | None:
        return self.problem.get("code")

    @property
    def is_ok(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_transient(self) -> bool:
        return self.status in (408, 429, 503, 504) or (self.status >= 500 and not self.problem)

    @property
    def leaves_doubt(self) -> bool:
        if not self.problem:
            return self.status >= 500
        return self.problem["effect"] != "not-done" and self.status not in _TURNED_AWAY

    @property
    def detail(self) -> str:
        text = " ".join(self.content[:200].decode(errors="replace").split())
        return str(self.problem.get("detail", f"status {self.status}: {text}"))


class Request:
    """`accept` has the codes of errors that are results. `wait` is how long a server may hold it."""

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
        pairs = [
            (name, it if isinstance(it, str) else dumps(it))
            for name, it in (query or {}).items()
            if it is not None
        ]
        self.method = method
        self.route = route
        self.target = f"/v1/{quote(route)}?{urlencode(pairs, quote_via=quote)}".removesuffix("?")
        self.content = None if body is NO_BODY else dumps(body).encode()
        self.headers = dict(headers or {})
        self.accept = accept
        self.wait = wait
        self.is_write = is_write
        self.created = now()
        self.is_in_doubt = False
        self.identity: Identity | None = None
        self.address: Address | None = None
        """The address that the latest attempt connected to, if it got that far."""
        self.parse: Callable[[Reply], Any] = lambda _: None

    def prepare(self) -> None:
        """Runs before each attempt."""

    def keyed(self) -> "Request":
        """Makes this a write that takes effect at most once."""
        self.is_write = True
        self.headers["Idempotency-Key"] = uuid.uuid4().hex
        return self

    def failure(self, kind: type[AtomixError], detail: str, code: str | None = None) -> AtomixError:
        """Returns an error of this kind, unless an attempt may have taken effect."""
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
        error = self.failure(kind, reply.detail, reply.code)
        if reply.code == "refused" and _FULL_QUEUE.fullmatch(reply.detail):
            error._is_shortage = True
        return error


class Poll(Request):
    """One request of a wait that lasts `until` a moment. A server holds it for at most `wait`.

    A frozen server looks like one that holds the request. So an attempt takes only a third of the time that
    is left, which lets the client get past two such servers. The last second is not divided.
    """

    def __init__(self, *arguments: Any, until: float, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._until = until
        self._plain_target = self.target

    def prepare(self) -> None:
        left = max(0, self._until - now())
        self.wait = min(self.wait, left, max(1, left / 3))
        self.target = self._plain_target
        if self.wait:
            self.target += f"{'&' if '?' in self.target else '?'}wait_ms={milliseconds(self.wait)}"
