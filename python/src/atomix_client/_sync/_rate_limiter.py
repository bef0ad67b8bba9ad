# Generated from aio/_rate_limiter.py by tools/generate.py. Don't edit.
"""Rate limiters."""

from collections.abc import Iterable
from uuid import UUID

from .._core.limiting import Acquisition, JointAcquisition, decision_of, joint_decision_of
from .._core.link import Link
from .._core.request import Reply, Request
from .._errors import NotAcquired
from .._measuring import count_limited_call
from .._records import Decision, JointDecision
from .._time import Duration, milliseconds, now, seconds
from . import _bridge
from ._handle import Handle, nothing, prepare_write, read, send_write, write

_MAX_COUNT = 2**53 - 1
_LONGEST_PERIOD = 366 * 24 * 3600


def _count(name: str, count: int, least: int = 1) -> int:
    if isinstance(count, bool) or not isinstance(count, int):
        raise TypeError(f"`{name}` is {count!r}, but must be an integer")
    if not least <= count <= _MAX_COUNT:
        raise ValueError(f"`{name}` is {count}, but must be from {least} to 2**53 - 1")
    return count


def _text(key: object) -> str:
    # Reject other types, because all callers that pass `None` by mistake would share one limit.
    if not isinstance(key, str | int | UUID):
        raise TypeError(
            f"a rate limiter's key must be a string, an integer or a UUID, not {type(key).__name__}"
        )
    return key if isinstance(key, str) else str(key)


class RateLimiter(Handle):
    """A handle to a rate limiter, which all clients share. It has a separate limit for each key.

    Get a handle with `Client.rate_limiter`. Each key has a bucket that holds `burst` permits, starts full,
    and refills evenly at `limit` permits per `period`. In any interval, a key therefore gets at most `burst`
    permits plus those that were refilled. If a partner's limit is strict, keep `limit + burst` within it.

    The limiter uses the cluster's time, so your machines' clocks don't matter. It doesn't store the rate,
    which is sent with each call, and it forgets a key once its bucket is full again. A key has a separate
    bucket for each period, so `try_acquire_all` can enforce a limit per second and a limit per day. If you
    change `period`, every key starts with a full bucket.

    The client's own retries don't charge a call twice, unless an outage delays one by more than a minute.
    """

    def __init__(self, link: Link, path: str, limit: int, period: Duration, burst: int | None) -> None:
        super().__init__(link, path)
        if not 0 < seconds(period) <= _LONGEST_PERIOD:
            raise ValueError(f"`period` is {period!r}, but must be more than zero and at most 366 days")
        self._rate = {"limit": _count("limit", limit), "period_ms": milliseconds(period)}
        self._burst = limit if burst is None else _count("burst", burst)

    def try_acquire(self, key: str | int | UUID, cost: int = 1) -> Decision:
        """Takes `cost` permits from the bucket of `key` if it has that many, without waiting.

        The result is true if the call is permitted, so you can write `if limiter.try_acquire(key):`. A
        rejected call takes nothing. The client remembers a rejection for up to 0.1 seconds, and rejects the
        same call in that time without contacting the cluster.

        Raises:
            ValueError: `cost` is less than 1, or more than `burst`, so that it could never be permitted.
            Unavailable: The cluster didn't respond in time. You decide whether to go ahead without a permit.
            Unknown: The call may have been charged. `Client.retry` finds out, if you call it within a minute.
        """
        query = self._query(key, cost)
        limiters, call = self._link.local.limiters, (self.path, *query.values())
        if (rejection := limiters.recall(call)) is not None:
            count_limited_call(self.path, is_permitted=False)
            # Let other work run, even if the application calls this method in a tight loop.
            _bridge.sleep(0)
            return rejection
        request = prepare_write(self._link, Acquisition(self.path, query), decision_of)
        reply = send_write(self._link, request)
        if not (decision := decision_of(reply)):
            limiters.remember(call, reply)
        count_limited_call(self.path, is_permitted=decision.is_permitted)
        return decision

    @staticmethod
    def try_acquire_all(limits: Iterable[tuple["RateLimiter", str | int | UUID, int]]) -> JointDecision:
        """Takes permits from several limits if all of them have enough, and otherwise takes none.

        Each limit consists of a handle, a key and a cost, as in `[(requests, "acme", 1), (tokens, "acme",
        800)]`. The result is true if the call is permitted. This method never waits, and doesn't overtake the
        callers that are waiting in `acquire`.

        Raises:
            ValueError: There are no limits, the handles belong to different clients, or a cost is invalid.
            NotDone: There are more than 16 limits, two of them have the same path, key and period, or not all
                servers support this call yet.
            Unavailable: The cluster didn't respond in time. You decide whether to go ahead without a permit.
            Unknown: The call may have been charged. `Client.retry` finds out, if you call it within a minute.
        """
        calls = list(limits)
        if not calls or any(limiter._link is not calls[0][0]._link for limiter, _, _ in calls):
            raise ValueError("`limits` must have at least one limit, and all handles must be from one client")
        request = JointAcquisition([{"path": it.path, **it._query(key, cost)} for it, key, cost in calls])
        joint = write(calls[0][0]._link, request, joint_decision_of)
        for (limiter, _, _), decision in zip(calls, joint.limits, strict=True):
            # A rejection counts only at the limiters that caused it.
            if decision.is_permitted == joint.is_permitted:
                count_limited_call(limiter.path, is_permitted=joint.is_permitted)
        return joint

    def acquire(self, key: str | int | UUID, cost: int = 1, *, timeout: Duration | None = None) -> None:
        """Waits until the bucket of `key` has `cost` permits, and takes them.

        Callers are served in order, and `try_acquire` doesn't overtake them. If you cancel the wait, it takes
        nothing, unless its turn came at that moment. If too many calls of this client are waiting (see
        `Client`), some of them aren't in line, and can be overtaken.

        Args:
            key: What the limit applies to, such as a user or a partner's API.
            cost: The number of permits that this call needs.
            timeout: How long to wait. By default, the wait is unlimited, and continues through outages.

        Raises:
            NotAcquired: The permits aren't available within `timeout`. If the cluster can tell that in
                advance, this method doesn't wait for the timeout.
            Unavailable: The timeout elapsed while the cluster wasn't responding. If the call may have been
                charged, the error is `Unknown` instead.
            ValueError: `cost` is less than 1, or more than `burst`, so that it could never be permitted.
        """
        wait = seconds(timeout)

        def check(reply: Reply | None) -> None:
            if not (reply and decision_of(reply)):
                raise NotAcquired(f"the rate limiter at {self.path} has no permits within {wait:g} s")

        if wait == 0:
            if not self.try_acquire(key, cost):
                check(None)
            return
        request = Acquisition(self.path, self._query(key, cost), now() + wait)
        prepare_write(self._link, request, check)
        reply = _bridge.run(self._link.local.limiters.wait(request))
        count_limited_call(self.path, is_permitted=bool(reply and decision_of(reply)))
        check(reply)

    def peek(self, key: str | int | UUID, cost: int = 1) -> Decision:
        """Returns whether `try_acquire` would permit this call now, without taking any permits."""
        request = Request("GET", f"rate-limiters/peek{self.path}", self._query(key, cost))
        return decision_of(read(self._link, request))

    def settle(self, key: str | int | UUID, *, estimated: int, actual: int) -> None:
        """Corrects the charge for a call that took `estimated` permits, once you know its `actual` cost.

        If the call cost less, the difference goes back to the bucket of `key`, up to `burst`. If it cost
        more, the difference is charged even if the bucket is empty, and later calls wait until it has
        refilled. Either number may be zero or above `burst`.

        The limiter doesn't check that you took `estimated` permits, so you must settle each call only once.
        The client's own retries are applied once.

        Raises:
            NotDone: Not all servers support this call yet.
            Unknown: The call may have been settled. Use `Client.retry` instead of settling it again.
        """
        amounts = {"estimated": _count("estimated", estimated, 0), "actual": _count("actual", actual, 0)}
        query = {"key": _text(key), **self._rate, "burst": self._burst, **amounts}
        try:
            write(self._link, Request("POST", f"rate-limiters/settle{self.path}", query), nothing)
        finally:
            if actual < estimated:
                self._link.local.limiters.note_reset()

    def reset(self, key: str | int | UUID) -> None:
        """Refills all buckets of `key`, for example after a successful login."""
        request = Request("POST", f"rate-limiters/reset{self.path}", {"key": _text(key)})
        limiters = self._link.local.limiters
        try:
            write(self._link, request, nothing)
        finally:
            limiters.note_reset()

    def _query(self, key: object, cost: int) -> dict[str, object]:
        if _count("cost", cost) > self._burst:
            raise ValueError(
                f"`cost` is {cost}, but the limiter's `burst` is {self._burst}, so the call could never be "
                "permitted: raise `burst`, or split the work"
            )
        return {"key": _text(key), **self._rate, "burst": self._burst, "cost": cost}
