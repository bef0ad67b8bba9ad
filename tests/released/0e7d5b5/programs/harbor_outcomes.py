"""Waits for tasks with both clients. `ATOMIX_URL` names a server, and the argument is an unused path."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from atomix_client import AsyncClient, Client, NotDone, Outcome, QueueSettings

AT = sys.argv[1]
WAIT = 60


def blocking(atomix: Client) -> None:
    ships = atomix.task_queue(f"{AT}/ships", str)
    ships.configure(QueueSettings(attempts=1))

    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(
            lambda: ships.submit_and_wait(
                task="ferry",
                timeout=WAIT,
                delay=timedelta(0),
                priority=1,
                key="k",
                rerun=False,
                group="g",
                headers={"trace": "7"},
            )
        )
        attempt = ships.take(WAIT)
        assert attempt and (attempt.data, attempt.key, attempt.group) == ("ferry", "k", "g")
        assert attempt.headers == {"trace": "7"}
        attempt.done()
        outcome: Outcome = waiting.result()
        assert outcome == "done"

    wreck = ships.submit("wreck", keep_outcome=True)
    assert ships.wait(id=wreck.id, timeout=0) is None
    attempt = ships.take(WAIT)
    assert attempt
    attempt.fail("it sank")
    assert ships.wait(wreck.id, WAIT) == "dead"

    canceled = ships.submit("yacht", keep_outcome=True)
    assert ships.cancel(canceled.id) and ships.wait(canceled.id) == "removed"

    try:
        ships.wait(ships.submit("untracked").id, WAIT)
    except NotDone:
        pass
    else:
        raise AssertionError("the queue has no outcome for this task")

    try:
        ships.submit_and_wait("late", timeout=0.01, key="late")
    except TimeoutError:
        assert ships.get_by_key("late"), "the task stays in the queue"
    else:
        raise AssertionError("no worker has taken this task")


async def with_asyncio() -> None:
    async with AsyncClient(timeout=WAIT, session_timeout=WAIT) as atomix:
        cranes = atomix.task_queue(f"{AT}/cranes", int)
        waiting = asyncio.create_task(
            cranes.submit_and_wait(
                task=1, timeout=WAIT, delay=None, priority=0, key=None, rerun=False, group=None, headers=None
            )
        )
        attempt = await cranes.take(WAIT)
        assert attempt and attempt.data == 1
        await attempt.done()
        assert await waiting == "done"

        canceled = await cranes.submit(2, keep_outcome=True)
        assert await cranes.wait(id=canceled.id, timeout=0) is None
        assert await cranes.cancel(canceled.id) and await cranes.wait(canceled.id) == "removed"


if __name__ == "__main__":
    with Client(timeout=WAIT, session_timeout=WAIT) as client:
        blocking(client)
    asyncio.run(with_asyncio())
