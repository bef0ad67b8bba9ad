"""Stops the writes that a lost guard or a transaction's block makes unsafe."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from .._errors import AtomixError, Fenced, Lost, LostFence, LostInDoubt, Unavailable
from .._time import now
from .guarding import GrantScope
from .job import STALLED, Job
from .link import Link
from .request import SINGLE_FENCE_ROUTES, Request
from .scopes import Scope, current
from .session import CLOSING_TIME

FENCE = "Atomix-Fence"


class TransactionScope(Scope):
    """The block of a transaction."""

    def __init__(self, link: Link, is_open: Callable[[], bool]) -> None:
        super().__init__(is_open)
        self.link = link


def check_outside_transaction(link: Link, write: str) -> None:
    if any(scope.link is link for scope in current(TransactionScope)):
        raise RuntimeError(
            f"{write} is inside a transaction's block but isn't part of that transaction, so it would take "
            "effect even if the transaction failed: use `handle.within(transaction)`, or move it out of the "
            "block"
        )


class Protection:
    """Ties a write, including all of its retries, to the guards that it was made under."""

    def __init__(self, link: Link, request: Request, guards: list[GrantScope]) -> None:
        self._request = request
        self._link = link
        # The cluster decides whether a task's result is too late.
        self._guards = [it for it in guards if it.holding not in request.completes]
        self._explicit = [request.headers[FENCE]] if FENCE in request.headers else []
        self._is_retry = False
        self._fences: list[GrantScope] = []
        """The guards whose fencing tokens we added."""
        self._fences_in_doubt: list[GrantScope] = []
        """The guards of an earlier attempt that had the same key, but more fences."""
        usable = [it for it in self._guards if it.fence not in (None, *self._explicit)]
        # Put locks first, because some writes and older gateways can only enforce the first fence.
        ranked = sorted((it for it in usable if it.shares_cluster(link)), key=lambda it: it.is_task)
        self._set_fences(ranked, request.max_fences)
        request.check = self.check

    def begin_retry(self, guards: list[GrantScope]) -> None:
        """Prepares for `Client.retry`, which may be called under other guards than the write was."""
        self._is_retry = True
        guards = [*(it for it in self._guards if not it.holding.is_ended), *guards]
        self._guards = [it for it in guards if it.holding not in self._request.completes]

    def check(self) -> None:
        for guard in self._guards:
            if guard.loss():
                raise self._lost(guard)

    def recover(self, error: AtomixError) -> Job[None] | None:
        """Returns a job that deals with an error that our own fences may have caused, or `None` otherwise.

        Unless the job raises an error, the caller must then send the request again.
        """
        request = self._request
        # A 0.2.0 gateway accepts fewer fences. Several fences also make a write slightly larger.
        is_too_much = error.code == "malformed" or (error._is_too_large and not request.is_in_doubt)
        fewest = int(request.route.startswith(SINGLE_FENCE_ROUTES))
        if self._fences_in_doubt and error.code == "key-reused":
            work = self._restore_fences(error)
        elif self._fences and isinstance(error, Fenced) and not isinstance(error, Lost):
            work = self._drop_rejected_fences()
        elif self._fences and is_too_much and len(self._explicit) + len(self._fences) > fewest:
            work = self._reduce_fences(fewest)
        else:
            return None
        timeout = max(it.link.settings.session_timeout for it in self._fences or self._fences_in_doubt)
        return Job(work, timeout + CLOSING_TIME, lambda: request.failure(Unavailable, STALLED))

    def _set_fences(self, guards: list[GrantScope], most: int) -> None:
        self._fences = guards[: max(0, most - len(self._explicit))]
        self._request.headers.pop(FENCE, None)
        if fences := [*self._explicit, *(str(it.fence) for it in self._fences)]:
            self._request.headers[FENCE] = ",".join(fences)

    async def _drop_rejected_fences(self) -> None:
        """Raises `Lost` if one of our guards is lost, and otherwise removes the obsolete fences."""
        for guard in self._fences:
            holding = guard.holding
            with suppress(Lost):
                await guard.link.local.grants.refresh(holding)
            # A release on another thread has no task to wait for, but soon ends or gets one.
            until = now() + CLOSING_TIME
            while holding.releaser and now() < until:
                await asyncio.sleep(0.01)
            if holding.returning:
                await asyncio.wait([holding.returning], timeout=CLOSING_TIME)
            if guard.loss():
                raise self._lost(guard)
        if self._is_retry and (released := [it for it in self._fences if it.holding.is_ended]):
            # The write was made under this guard, so it must not overwrite what the next holder wrote.
            raise self._lost(released[0])
        held = [it for it in self._fences if not (it.holding.is_ended or it.holding.is_completing)]
        # A resource also rejects a fence once it has recorded too many different locks, and that must not
        # fail a write whose caller never asked for one.
        self._set_fences([] if held == self._fences else held, self._request.max_fences)
        self._fences_in_doubt = []
        self._request.keyed()

    async def _reduce_fences(self, most: int) -> None:
        if self._request.is_in_doubt:
            # Keep the key, so that at most one of the two forms of the request takes effect.
            self._fences_in_doubt = self._fences
        else:
            self._request.keyed()
        self._set_fences(self._fences, most)

    async def _restore_fences(self, error: AtomixError) -> None:
        """Lets `Client.retry` ask another gateway about the first form, which reached the cluster."""
        self._set_fences(self._fences_in_doubt, self._request.max_fences)
        self._fences_in_doubt = []
        transport = self._link.local.transport
        transport.avoid(transport.url, self._request.address)
        raise error

    def _lost(self, guard: GrantScope) -> Lost:
        request = self._request
        cause = f"lost {guard.holding}: {guard.loss() or 'it was already released'}"
        if not request.is_in_doubt:
            message = f"{cause}; {request.method} {request.route} changed nothing"
            return LostFence(message, "fenced") if request.is_fenced or self._explicit else Lost(message)
        message = f"{cause}; {request.method} {request.route} may have taken effect before that"
        if self._is_retry:
            # This must not be an `Unknown`, or a loop that retries that error would never end.
            return Lost(message)
        error = LostInDoubt(message)
        error._request = request
        return error
