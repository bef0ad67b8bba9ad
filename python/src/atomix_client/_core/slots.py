"""Limits the connections that a client's requests use, so that the application keeps its file descriptors.

An attempt holds a *slot* only while it is in flight, and never during the pause before a retry. Session
renewals need no slot, so no other request can delay them.

An attempt that waits in the cluster, for example for a lock, needs one of the slots for waits. If there is
none, the attempt is *hurried*: it asks without waiting, and its caller must `rest` before it asks again.

An attempt that begins on its caller's thread has a separate kind of slot. If there is none, it moves to the
I/O thread.
"""

import asyncio
import math
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from weakref import WeakSet

from .._time import now
from . import direct
from .loop import is_io_thread
from .request import Request

CALLS = 32
"""The most attempts in flight for each of reads, writes, hurried attempts and the client's own requests."""
DIRECT = 16
"""The most attempts in flight that began on their callers' threads."""
WAITS = 256
"""The most attempts that wait in the cluster. One kind of wait never has more slots than remain free, so it
can use half of them, and leaves some for the other kinds."""
SHORTEST_REST = 0.5
LONGEST_REST = 10.0
ASKS_PER_SECOND = 100
"""The rate at which all resting callers together ask again, as far as `LONGEST_REST` allows."""


class _Line:
    """Callers that sleep until they are woken, in the order of their arrival, or until their time is up."""

    def __init__(self) -> None:
        self.sleepers: OrderedDict[asyncio.Future[None], str | None] = OrderedDict()
        """Each caller's alarm, and the route of the waiting take that it relies on, if any."""

    async def sleep(
        self, seconds: float, pass_on: Callable[[], object], relies_on: str | None = None
    ) -> bool:
        """Returns whether the caller was woken. Calls `pass_on` if it was both woken and canceled."""
        alarm = asyncio.get_running_loop().create_future()
        self.sleepers[alarm] = relies_on
        try:
            await asyncio.wait([alarm], timeout=None if seconds == math.inf else seconds)
        except asyncio.CancelledError:
            if alarm.done():
                pass_on()
            raise
        finally:
            self.sleepers.pop(alarm, None)
        return alarm.done()

    def wake(self) -> bool:
        """Wakes the first caller, and returns whether there was one."""
        if has_sleeper := bool(self.sleepers):
            self.sleepers.popitem(last=False)[0].set_result(None)
        return has_sleeper


class _Calls(_Line):
    """The slots of one kind of attempt that doesn't wait in the cluster."""

    def __init__(self) -> None:
        super().__init__()
        self._used = 0

    async def take(self, deadline: float) -> bool:
        if self._used < CALLS:
            self._used += 1
            return True
        return await self.sleep(deadline - now(), self.release)

    def release(self) -> None:
        if not self.wake():
            self._used -= 1


class _Waits(_Line):
    """The slots of one kind of wait, and the callers that rest because they didn't get one."""

    used = 0

    def wake_relying_on(self, route: str) -> None:
        for alarm in [alarm for alarm, it in self.sleepers.items() if it == route]:
            del self.sleepers[alarm]
            alarm.set_result(None)


class Slots:
    def __init__(self) -> None:
        self._calls: defaultdict[str, _Calls] = defaultdict(_Calls)
        self._waits: defaultdict[tuple[str, ...], _Waits] = defaultdict(_Waits)
        self._waiting_routes: Counter[str] = Counter()
        self._direct: WeakSet[Request] = WeakSet()
        """The references are weak, so that an interrupted caller can't leak its slot."""

    async def take(self, request: Request, deadline: float) -> Callable[[], None] | None:
        """Prepares an attempt. Returns the function that releases its slot, or `None` at the deadline."""
        if len(self._direct) >= DIRECT:
            await direct.move()
        if now() >= deadline:
            return None
        request.is_hurried = False
        request.prepare()
        if request.route.startswith("sessions"):
            return lambda: None
        if not is_io_thread():
            self._direct.add(request)
            return lambda: self._direct.discard(request)
        kind = ("writes" if request.is_write else "reads") if request.is_call else "own"
        if request.wait:
            waits = self._waits_of(request)
            if self._has_room(waits):
                return self._take_wait(waits, request.route)
            request.is_hurried = True
            request.prepare()
            kind = "hurried"
        calls = self._calls[kind]
        return calls.release if await calls.take(deadline) else None

    async def rest(self, request: Request, until: float, expected: float = SHORTEST_REST) -> None:
        """Sleeps if `request` was hurried, until a slot is free or it is time to ask again.

        A caller that did have a slot sleeps too if others are resting, so that none of them starves.

        `expected` is the number of seconds after which asking again is worthwhile.
        """
        waits = self._waits_of(request)
        if not self._has_room(waits) if request.is_hurried else waits.sleepers:
            relies_on = None
            if request.route.startswith("tasks/take") and request.route in self._waiting_routes:
                # Another take gets the next task, and we are woken when no such take is left.
                expected, relies_on = LONGEST_REST, request.route
            crowd = sum(len(it.sleepers) for it in self._waits.values())
            seconds = min(max(expected, crowd / ASKS_PER_SECOND), LONGEST_REST, until - now())
            await waits.sleep(seconds, waits.wake, relies_on)

    def _waits_of(self, request: Request) -> _Waits:
        return self._waits[tuple(request.route.split("/")[:2])]

    def _has_room(self, waits: _Waits) -> bool:
        return waits.used < WAITS - sum(it.used for it in self._waits.values())

    def _take_wait(self, waits: _Waits, route: str) -> Callable[[], None]:
        loop = asyncio.get_running_loop()

        def release() -> None:
            waits.used -= 1
            self._waiting_routes -= Counter([route])
            if route not in self._waiting_routes:
                waits.wake_relying_on(route)
            # Don't offer the slot yet, so that a caller whose poll has ended first joins the resting ones.
            if any(it.sleepers for it in self._waits.values()):
                loop.call_soon(self._offer_room)

        waits.used += 1
        self._waiting_routes[route] += 1
        return release

    def _offer_room(self) -> None:
        for waits in self._waits.values():
            if self._has_room(waits):
                waits.wake()
