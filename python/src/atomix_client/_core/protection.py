"""Stops the writes that the surrounding `with` blocks make unsafe."""

from collections.abc import Callable
from contextlib import suppress

from .._errors import Lost, LostFence, LostInDoubt
from .holding import Holding
from .link import Link
from .request import Request
from .scopes import Scope, current

FENCE = "Atomix-Fence"


class GrantScope(Scope):
    """The block of a lock, permit or leadership."""

    def __init__(self, link: Link, holding: Holding, is_running: Callable[[], bool]) -> None:
        # Releasing the grant ends the block's protection early, unless the grant was already lost.
        super().__init__(lambda: is_running() and (not holding.is_ended or holding.loss() is not None))
        self.link = link
        self.holding = holding


class TransactionScope(Scope):
    """The block of a transaction."""

    def __init__(self, link: Link, is_open: Callable[[], bool]) -> None:
        super().__init__(is_open)
        self.link = link


def grant_scopes(link: Link) -> list[GrantScope]:
    """Returns the caller's open blocks that protect a write through `link`, innermost first."""
    return [it for it in current(GrantScope) if it.link.is_bystander == link.is_bystander]


def check_outside_transaction(link: Link, write: str) -> None:
    if any(scope.link is link for scope in current(TransactionScope)):
        raise RuntimeError(
            f"{write} is inside a transaction's block but isn't part of that transaction, so it would take "
            "effect even if the transaction failed: use `handle.within(transaction)`, or move it out of the "
            "block"
        )


class Protection:
    """Ties a write, including all of its retries, to the grants whose blocks it was made in."""

    def __init__(self, link: Link, request: Request, scopes: list[GrantScope] | None = None) -> None:
        self._request = request
        self._link = link
        self._scopes = grant_scopes(link) if scopes is None else scopes
        self._is_fenced_explicitly = request.is_fenced or FENCE in request.headers
        self._is_retry = False
        self.fence: GrantScope | None = None
        """The block whose fencing token we added. A request can carry only one."""
        if request.takes_fence and FENCE not in request.headers:
            guards = (it for it in self._scopes if it.holding.grant.get("fence"))
            self.fence = next((it for it in guards if it.link.is_same_cluster(link)), None)
        if self.fence:
            request.headers[FENCE] = self.fence.holding.grant["fence"]
        request.check = self.check

    def begin_retry(self) -> None:
        """Prepares for `Client.retry`, which may be called inside other blocks than the write was."""
        self._is_retry = True
        self._scopes = [*(it for it in self._scopes if it.is_open()), *grant_scopes(self._link)]

    async def give_up_fence(self) -> None:
        """Handles a rejection of the fence that we added. Raises `Lost` unless the grant is still held."""
        assert self.fence
        holding = self.fence.holding
        with suppress(Lost):
            await self.fence.link.local.grants.refresh(holding)
        if holding.is_ended or holding.loss():
            raise self.lost(holding)
        # A resource also rejects a fence once it has recorded too many different locks, and that must not
        # fail a write whose caller never asked for one.
        del self._request.headers[FENCE]
        self.fence = None

    def check(self) -> None:
        for scope in self._scopes:
            if scope.is_open() and scope.holding.loss():
                raise self.lost(scope.holding)

    def lost(self, holding: Holding) -> Lost:
        request = self._request
        cause = f"lost {holding}: {holding.loss() or 'it was already released'}"
        if not request.is_in_doubt:
            kind = LostFence if self._is_fenced_explicitly else Lost
            return kind(
                f"{cause}; {request.method} {request.route} changed nothing",
                "fenced" if self._is_fenced_explicitly else None,
            )
        message = f"{cause}; {request.method} {request.route} may have taken effect before that"
        if self._is_retry:
            # This must not be an `Unknown`, or a loop that retries that error would never end.
            return Lost(message)
        error = LostInDoubt(message)
        error._request = request
        return error
