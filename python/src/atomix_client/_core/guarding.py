"""Decides which guards the calling code runs under.

Code that runs under a guard is fenced by it, and so is the work that it starts. The code that acquired the
guard is free again once the guard is released or acquired again. The work that it started is also free after
a release, but remains fenced forever after a loss.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from .._errors import AtomixError, Lost
from .._time import now
from .holding import Holding
from .job import Job
from .link import Link
from .request import Request
from .scopes import Scope, current, leave
from .transport import ATTEMPT_TIME


class GrantScope(Scope):
    """The code that runs under a lock, permit, leadership or task.

    A scope is entered when the application asks for the grant, because an asyncio task that does the waiting
    can't change its creator's context. It has no effect until `begin` is called, and is dropped if
    `is_awaited` becomes false first.
    """

    def __init__(self, link: Link, holding: Holding, is_awaited: Callable[[], bool]) -> None:
        super().__init__(self._applies)
        self.link = link
        self.holding = holding
        self.is_block = False
        self._is_awaited = is_awaited

    def begin(self) -> None:
        self.subject = (*self.holding.slot[:2], frozenset(self.link.settings.urls), self.link.is_bystander)

    @property
    def fence(self) -> str | None:
        return self.holding.grant.get("fence")

    @property
    def is_task(self) -> bool:
        return self.holding.slot.kind == "task"

    def loss(self) -> str | None:
        return self.holding.loss() or self.holding.late_loss

    def shares_cluster(self, link: Link) -> bool | None:
        """Returns whether the grant belongs to the cluster of `link`, or `None` if we don't know."""
        return self.link.shares_address(link) or link.is_cluster.get(self.holding.cluster)

    def is_replaced_by(self, later: Scope) -> bool:
        # Several permits or tasks can be held at once. A loop that takes them and passes each to other code
        # must not make that code depend on the earlier ones. A block, however, clearly needs its own grant.
        is_exclusive = isinstance(later, GrantScope) and later.fence is not None and not later.is_task
        return is_exclusive or not self.is_block

    def _applies(self) -> bool:
        holding = self.holding
        if not self.subject:
            return self._is_awaited() and not holding.is_ended
        if not holding.is_ended:
            return True
        # Until the cluster confirms the release, it may turn out that the grant was lost.
        return not self.is_owner() and (self.loss() is not None or not holding.is_settled)


class _Exemption(Scope):
    """Hides the guards that were acquired before it."""

    def __init__(self) -> None:
        super().__init__(lambda: not (self.is_over and self.is_owner()))
        self.is_over = False


@contextmanager
def unfenced() -> Iterator[None]:
    """Returns a context manager whose block isn't fenced by the guards that the calling code runs under.

    Use it for a write that must happen even after a lock or task is lost, such as recording a failure or what
    an aborted handler has spent. The cluster accepts such a write however late it arrives, so it shouldn't
    touch the data that the guard protects:

        try:
            reports.put("nightly", build())
        except Lost:
            with unfenced():
                failures.add()
            raise

    Use a plain `with` statement, even with asyncio. The work that the block starts isn't fenced either, so
    you can also use it to start a background task that must outlive a lost guard. Guards that you acquire
    inside the block, and `fenced` handles, apply as usual.
    """
    exemption = _Exemption()
    exemption.enter()
    try:
        yield
    finally:
        exemption.is_over = True
        leave(lambda scope: scope is exemption)


def guards_of(link: Link) -> list[GrantScope]:
    """Returns the caller's guards, innermost first, except those that are known not to concern `link`."""
    guards = []
    for scope in current(Scope):
        if isinstance(scope, _Exemption):
            break
        if isinstance(scope, GrantScope) and scope.subject and scope.link.is_bystander == link.is_bystander:
            guards.append(scope)
    return [guard for guard in guards if guard.shares_cluster(link) is not False]


def identify_cluster(link: Link, guards: list[GrantScope]) -> Job[None] | None:
    """Returns a job that finds out which of `guards` belong to the cluster of `link`, if that is needed.

    If the job fails, those guards still stop the caller's writes once they are lost.
    """
    clusters = {it.holding.cluster for it in guards if it.holding.cluster and it.shares_cluster(link) is None}
    if not clusters:
        return None
    transport, timeout = link.local.transport, min(link.settings.timeout, 2 * ATTEMPT_TIME)

    async def ask() -> None:
        with suppress(AtomixError):
            reply = await transport.send(Request("GET", "cluster/status"), now() + timeout)
            if own := reply.data["cluster"]:
                link.is_cluster.update({cluster: cluster == own for cluster in clusters})

    return Job(ask(), timeout, lambda: None)


def obstacle_to_taking(guards: list[GrantScope], path: str) -> Lost | None:
    """Returns the error for code that wants a task from the queue at `path`, but runs under a lost guard."""
    for guard in guards:
        # A loop may simply move on from a task or item that it lost, because the next one replaces it.
        is_replaced = guard.holding.slot.take and not guard.is_block and guard.holding.slot.path == path
        if not is_replaced and (cause := guard.loss()):
            return Lost(f"lost {guard.holding}: {cause}; the code that runs under it can't take tasks")
    return None


def leave_guards(is_left: Callable[[GrantScope], bool]) -> None:
    leave(lambda scope: isinstance(scope, GrantScope) and is_left(scope))
