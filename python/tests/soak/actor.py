"""A soak test process that acquires a lock, runs tasks and follows a view.

The process prints what it observes as JSON lines, which the soak test then checks.
"""

import hashlib
import json
import os
import time
import traceback
from collections.abc import Mapping
from contextlib import suppress

from atomix_client import Lost
from atomix_client.aio import Attempt, Client, Transaction
from tests.support.servers import SHORT
from tests.support.tasks import sleep, together


def now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def digest(entries: Mapping[int, int]) -> str:
    return hashlib.sha256(repr(sorted(entries.items())).encode()).hexdigest()


def say(*words: object) -> None:
    os.write(1, json.dumps([os.getpid(), *words]).encode() + b"\n")


async def hold(atomix: Client) -> None:
    while True:
        with suppress(Lost):
            async with atomix.lock("/lock") as guard:
                began = now()
                try:
                    for _ in range(5):
                        # The clock comes first, so that a freeze in between can't lengthen the claim.
                        moment = now()
                        if left := guard.valid_for:
                            say("holds", guard.token, began, moment + left)
                        await sleep(0.1)
                finally:
                    say("stops", guard.token, began, now())


async def work(atomix: Client) -> None:
    async def handle(attempt: Attempt[int]) -> None:
        async def book(txn: Transaction) -> None:
            applied = atomix.map("/applied", int, key=int).within(txn)
            applied.put(attempt.data, await applied.get(attempt.data, 0) + 1)
            attempt.within(txn).done()

        # Faults must find handlers on both sides of the commit.
        await sleep(0.3)
        await atomix.transact(book)
        say("commits")
        await sleep(1)

    await atomix.task_queue("/tasks", int).worker(handle, concurrency=2).run()


async def follow(atomix: Client) -> None:
    async with atomix.map("/map", int, key=int).view() as view:
        while True:
            say("sees", digest(view))
            await view.changed()
            await sleep(0.2)


async def main() -> None:
    atomix = Client(session_timeout=SHORT, timeout=120)
    try:
        await together(
            lambda: hold(atomix), lambda: hold(atomix), lambda: work(atomix), lambda: follow(atomix)
        )
    finally:
        # The other threads would keep the process alive, and hide the failure.
        traceback.print_exc()
        os._exit(1)
