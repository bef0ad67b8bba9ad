# Generated from aio/_shard_member.py by tools/generate.py. Don't edit.
"""Runs a handler for each shard that a member owns."""

import inspect
from collections.abc import Callable
from functools import partial

from .._core.guarding import GrantScope
from .._core.job import Job
from .._core.link import Link
from .._core.loop import happens, log
from .._core.session import CLOSING_TIME
from .._core.sharding import Participation, ShardHolding
from .._errors import Lost
from .._failure import describe
from .._hashing import shard_of
from .._signals import at_sigterm
from .._time import Duration, now, seconds
from . import _bridge
from ._attempt import _is_shortage
from ._grant import Guard
from ._handle import find_guards

_FIRST_BACKOFF = 0.1
_MAX_BACKOFF = 10.0
"""The longest delay before a handler restarts. A handler that has run this long starts over at the first."""
_GENERATOR = "the handler is a generator function, so calling it wouldn't run its code: remove its `yield`"


class Shard(Guard):
    """Your ownership of one shard, which a `ShardMember` passes to your handler.

    A shard is a `Guard`, and your handler runs under it. Once the shard is lost, the writes of the handler
    and of the work that it started raise `Lost`. A store outside Atomix must record the highest `token`
    separately for each shard.
    """

    def __init__(self, link: Link, holding: ShardHolding) -> None:
        super().__init__(link, holding)
        self._stopping = holding.stopping
        self.id: int | str = holding.grant["shard"]
        """The number of the shard, starting at 0, or its name."""
        self.count: int | None = holding.grant.get("shard_count")
        """The total number of shards, or `None` if they are named."""

    def __repr__(self) -> str:
        return f"<Shard {self.id} of {self.path}, valid for {self.valid_for:.1f} s>"

    def contains(self, key: str | bytes) -> bool:
        """Returns whether `key` belongs to this shard. The only key of a named shard is its name."""
        encoded = key.encode() if isinstance(key, str) else key
        if self.count is None:
            return encoded == str(self.id).encode()
        return shard_of(encoded, self.count) == self.id

    @property
    def is_stopping(self) -> bool:
        """Whether your handler should return, because the shard has to move or is lost, or the member stops.

        Unless the shard is lost, you still own it and can save your progress.
        """
        return self._stopping.is_set() or not self.is_valid

    def stopping(self, timeout: Duration | None = None) -> bool:
        """Waits until `is_stopping` is true or `timeout` has elapsed, and returns `is_stopping`.

        Use this method in place of a sleep, as in `while not shard.stopping(1): ...`.
        """
        if (wait := seconds(timeout)) and not self.is_stopping:
            _bridge.run(Job(happens(self._stopping, wait), wait, lambda: False))
        return self.is_stopping


class ShardMember:
    """An instance that owns a share of some shards. Create one with `Shards.member`, and run it once.

    A member keeps running through failovers and outages. If its session expires, it loses its shards and
    joins again.
    """

    def __init__(self, link: Link, path: str, participation: Participation) -> None:
        self._link = link
        self._path = path
        self._participation = participation
        self._guards: list[GrantScope] = []
        self._backoffs: dict[int | str, float] = {}
        self._has_run = False
        self._error: BaseException | None = None

    def work(self, handler: Callable[[Shard], object], *, restart: bool = False) -> None:
        """Calls `run`, and calls `stop` with `restart` when the process receives SIGTERM.

        You must call this method from the main thread, because it installs a signal handler.
        """
        with at_sigterm(partial(self.stop, restart=restart)):
            self.run(handler)

    def run(self, handler: Callable[[Shard], object]) -> None:
        """Joins, and calls `handler` for each shard that this member owns until `stop` is called.

        The synchronous client runs each handler in its own thread, and the asyncio client in its own task. A
        handler should work until `Shard.is_stopping` is true, and then return, which releases the shard.

        If the shard is lost or the stop timeout elapses, an asyncio handler is canceled. A synchronous
        handler can't be interrupted, but its writes raise `Lost`.

        If a handler returns or raises an exception without being asked to stop, it restarts after a delay
        that doubles from 0.1 to 10 seconds. The cluster tests a shard that keeps failing on another member.

        If this call is canceled or interrupted, the handlers lose their shards, which are then reserved for a
        restart.

        Raises:
            Lost: The member was removed, the shards were deleted, or a guard that this call runs under was
                lost.
            AtomixError: The member failed with an error that retrying can't fix, such as `Denied`, or a
                `NotDone` because the shards have another layout.
        """
        _bridge.check_function(handler)
        if inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError(_GENERATOR)
        if self._has_run:
            raise RuntimeError("a shard member can only run once: create another with `Shards.member`")
        self._has_run = True
        self._guards = find_guards(self._link)
        participation = self._participation
        lanes: dict[ShardHolding, _bridge.Lanes] = {}
        try:
            self._check_guards()
            participation.start(self._link.local.transport, self._link.local.grants)
            while not participation.is_done:
                _bridge.run(Job(participation.wait(0.2), 0.2, lambda: None))
                self._check_guards()
                lanes = {holding: lane for holding, lane in lanes.items() if not holding.is_ended}
                while participation.arrivals:
                    holding = participation.arrivals.popleft()
                    lanes[holding] = _bridge.Lanes(1, partial(self._serve, holding, handler))
        finally:
            participation.close()
            deadline = now() + CLOSING_TIME
            for lane in lanes.values():
                if now() < deadline:
                    lane.unwind()
        if error := self._error or participation.error:
            raise error

    def stop(self, *, restart: bool = False) -> None:
        """Asks all handlers to stop, so that `run` returns once they have, or after the stop timeout.

        This method returns immediately, and you can call it from any thread.

        Args:
            restart: Reserves the shards for the member's `grace` period, so that its next process gets them
                back. By default, they move to the other members.
        """
        self._participation.stop(restart)

    def _check_guards(self) -> None:
        for guard in self._guards:
            if not self._error and (cause := guard.loss()):
                self._error = Lost(f"lost {guard.holding}: {cause}; its shard member has stopped")
                self._participation.abort("its member lost the guard that it runs under", is_restart=False)

    def _serve(self, holding: ShardHolding, handler: Callable[[Shard], object]) -> None:
        shard = Shard(self._link, holding)
        backoff = self._backoffs.pop(shard.id, 0)
        try:
            with shard:
                if not shard.stopping(backoff):
                    self._call(shard, holding, handler, backoff)
        except Lost as loss:
            log.debug("a shard's handler has ended: %s", loss)

    def _call(
        self,
        shard: Shard,
        holding: ShardHolding,
        handler: Callable[[Shard], object],
        backoff: float,
    ) -> None:
        began = now()
        failure = None
        try:
            result: object = handler(shard)
            if inspect.isgenerator(result) or inspect.isasyncgen(result):
                raise TypeError(_GENERATOR)
            _bridge.result_of(result)
        except SystemExit as error:
            if not holding.is_inherited:
                self._error = self._error or error
                self.stop(restart=True)
        except Exception as error:
            self._check_guards()
            if not (holding.loss() or self._error):
                log.warning("the handler of %s failed: %r", holding, error, exc_info=True)
                # The handler would run into a full quota, disk or queue on any other member too.
                failure = None if _is_shortage(error) else describe(error).partition("\n")[0]
        finally:
            # Do this before the release, after which the shard may return immediately.
            if not shard.is_stopping:
                doubled = 0 if now() - began >= _MAX_BACKOFF else backoff * 2
                self._backoffs[shard.id] = min(max(doubled, _FIRST_BACKOFF), _MAX_BACKOFF)
        if failure and not holding.is_ended:
            holding.fail(failure)
