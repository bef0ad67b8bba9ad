"""Times the operations of `cargo xtask bench width` through the synchronous client.

The only argument is the address of a gateway. The script prints one line when it is ready. It then reads one
operation per line, and responds with the latencies of its calls, or with `null` if the client doesn't have
the operation. All lines are JSON.
"""

import itertools
import json
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from typing import Any, TypeAlias

from atomix_client import Attempt, Client, Transaction

# These match the constants in xtask/bench/src/peers/width.
LEAST_CALLS = 3
PLENTY = 1_000_000_000
BURST = 1_000_000
READER = "reader"
TIMEOUT = 60

# Makes one call, and returns whether its result was right.
Call: TypeAlias = Callable[[], bool]


@dataclass
class Work:
    operation: str
    path: str
    key: str
    value: str
    count: int
    seconds: float

    def keys(self) -> list[str]:
        return [f"k{number:019}" for number in range(self.count)]


def map_calls(client: Client, work: Work, stack: ExitStack) -> dict[str, Call]:
    key, value = work.key, work.value
    table, binary, data = client.map(work.path, str), client.map(work.path, bytes), value.encode()
    upper = value.upper()
    if work.operation == "Watch":
        changes = stack.enter_context(table.watch())

    def sync() -> bool:
        with table.watch(syncing=True) as items:
            entries = 0
            while (item := items.next(TIMEOUT)).kind != "synced":
                entries += item.kind == "added"
        return entries == work.count

    return {
        "Put": lambda: table.put(key, value) > 0,
        "PutBinary": lambda: binary.put(key, data) > 0,
        "Get": lambda: table.get(key) == value,
        "Update": lambda: table.update(key, lambda old: upper if old == value else value) in (value, upper),
        "List": lambda: len(list(table.items())) == work.count,
        "Watch": lambda: table.put(key, value) > 0 and changes.next(TIMEOUT).value == value,
        "Sync": sync,
    }


def transaction_calls(client: Client, work: Work) -> dict[str, Call]:
    if work.operation not in ("WriteKeys", "ReadKeys", "AddToCounters"):
        return {}
    table, keys = client.map(work.path, str), work.keys()
    counters = [client.number(f"{work.path}/{key}") for key in keys]

    def write() -> bool:
        transaction = client.transaction()
        for key in keys:
            table.within(transaction).put(key, work.value)
        return transaction.commit() is not None

    def read(transaction: Transaction) -> bool:
        return table.within(transaction).get_many(keys) == [work.value] * work.count

    def add() -> bool:
        with client.transaction() as transaction:
            sums = [counter.within(transaction).add(1) for counter in counters]
        return all(total.get() > 0 for total in sums)

    return {"WriteKeys": write, "ReadKeys": lambda: client.transact(read), "AddToCounters": add}


def coordination_calls(client: Client, work: Work) -> dict[str, Call]:
    path = work.path
    lock, semaphore = client.lock(path), client.semaphore(path, PLENTY)
    election, group = client.election(path, str), client.group(path, str)
    limiter = client.rate_limiter(path, 1, 60, burst=BURST)
    requests = client.rate_limiter(f"{path}/requests", 1, 60, burst=BURST)

    def metered_call() -> bool:
        decision = limiter.try_acquire_all([(requests, work.key, 1), (limiter, work.key, 2)])
        limiter.settle(work.key, estimated=2, actual=1)
        return decision.is_permitted

    def hold(claim: AbstractContextManager[Any]) -> bool:
        with claim as grant:
            return bool(grant.is_valid)

    return {
        "Lock": lambda: hold(lock),
        "ReadLock": lambda: hold(lock.shared()),
        "Semaphore": lambda: hold(semaphore),
        "Election": lambda: hold(election.lead()),
        "Join": lambda: hold(group.join(work.value)),
        "Members": lambda: len(group.members()) == work.count,
        "RateLimit": lambda: limiter.try_acquire(work.key).is_permitted,
        "MeteredCall": metered_call,
    }


def other_calls(client: Client, work: Work, stack: ExitStack) -> dict[str, Call]:
    path, key, value = work.path, work.key, work.value
    cell, counter = client.value(path, str), client.number(path)
    topic, tasks = client.topic(path, str), client.task_queue(path, str)
    if work.operation == "Publish":
        messages = stack.enter_context(topic.subscribe())

    def publish() -> bool:
        topic.publish(value)
        return messages.next(TIMEOUT) == value

    def take() -> bool:
        tasks.submit(value)
        if (attempt := tasks.take(TIMEOUT)) is None:
            return False
        attempt.done()
        return attempt.data == value

    return {
        "ValueSet": lambda: cell.set(value) > 0,
        "ValueGet": lambda: cell.get() == value,
        "CounterAdd": lambda: counter.add(1) > 0,
        "Publish": publish,
        "Submit": lambda: tasks.submit(value).is_new,
        "Abort": lambda: tasks.submit(value, key=key).is_new and tasks.abort_by_key(key),
        "Take": take,
        "Complete": lambda: tasks.submit_and_wait(value, timeout=TIMEOUT) == "done",
        "AwaitResult": lambda: tasks.submit_for_result(value, str, timeout=TIMEOUT, keep_result=60) == value,
    }


def journal_calls(client: Client, work: Work) -> dict[str, Call]:
    if work.operation not in ("Append", "AppendToFollower", "ReadJournal", "RewindAndAdvance"):
        return {}
    journal = client.journal(work.path, str)
    follower, reader = journal.follow("now"), journal.reader(READER)

    def read() -> bool:
        pages = [journal.read(limit=4096)]
        while pages[-1].remaining:
            pages.append(journal.read(pages[-1].end, limit=4096))
        return sum(len(page.items) for page in pages) == work.count

    def rewind_and_advance() -> bool:
        reader.rewind("beginning")
        reader.advance(page := reader.read(limit=1))
        return len(page.items) == 1

    return {
        "Append": lambda: journal.append(work.value) > follower.position,
        "AppendToFollower": lambda: journal.append(work.value) == follower.next(TIMEOUT).position,
        "ReadJournal": read,
        "RewindAndAdvance": rewind_and_advance,
    }


def attempt_calls(client: Client, work: Work, stack: ExitStack) -> dict[str, Call]:
    tasks, value, calls = client.task_queue(work.path, str), work.value, itertools.count()
    block = stack.enter_context(ExitStack())
    attempts: list[Attempt[str]] = []

    def current(call: int) -> Attempt[str]:
        if call % min(500, 700_000 // len(value)) == 0:
            block.close()
            tasks.submit("")
            attempt = tasks.take(TIMEOUT)
            assert attempt
            attempts[:] = [block.enter_context(attempt)]
        return attempts[0]

    def step() -> bool:
        call = next(calls)
        return current(call).step(str(call), lambda _: value, str) == value

    def progress() -> bool:
        current(next(calls)).progress(value)
        return True

    return {"RunStep": step, "Progress": progress}


def atomix_calls(client: Client, work: Work, stack: ExitStack) -> dict[str, Call]:
    """Returns the calls by their operation. A handle costs nothing until it is used."""
    data = map_calls(client, work, stack) | transaction_calls(client, work) | journal_calls(client, work)
    data |= attempt_calls(client, work, stack)
    return data | coordination_calls(client, work) | other_calls(client, work, stack)


def measure(call: Call, work: Work) -> list[float]:
    millis: list[float] = []
    end = time.perf_counter() + work.seconds
    while (begun := time.perf_counter()) < end or len(millis) <= LEAST_CALLS:
        if not call():
            raise RuntimeError(f"{work.operation} has got the wrong result")
        millis.append((time.perf_counter() - begun) * 1e3)
    return millis


def main(url: str) -> None:
    with Client(url) as client:
        print(json.dumps("ready"), flush=True)
        for line in sys.stdin:
            work = Work(**json.loads(line))
            with ExitStack() as stack:
                call = atomix_calls(client, work, stack).get(work.operation)
                result = measure(call, work) if call else None
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
