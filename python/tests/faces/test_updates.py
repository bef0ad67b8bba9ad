"""`update` and transactions keep what they didn't touch, and other writes replace everything."""

import math
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import pytest

from atomix_client import Change, Codec, QueueSettings
from atomix_client.aio import Client
from tests.support.servers import Dev
from tests.support.tasks import together


@dataclass
class User:
    logins: int


NEWER = {"logins": 1, "blocked": True}


async def test_unknown_fields_survive_only_a_read_modify_write(atomix: Client, path: str) -> None:
    stored, users = atomix.map(path), atomix.map(path, User)
    versions = {
        key: await stored.put(key, NEWER) for key in ("update", "read", "put", "if", "blind", "removed")
    }
    await users.update("update", lambda old: replace(old or User(0), logins=2))
    await users.put("put", User(2))
    await users.replace_if("if", User(2), version=versions["if"])
    await atomix.value(f"{path}/v").set(NEWER)
    async with atomix.transaction() as txn:
        value = atomix.value(f"{path}/v", User).within(txn)
        assert (
            await value.get() == await users.within(txn).get("read") == await users.within(txn).get("removed")
        )
        value.set(User(2))
        users.within(txn).remove("removed")
        for key in ("read", "blind", "removed"):
            users.within(txn).put(key, User(2))
    assert await atomix.value(f"{path}/v").get() == NEWER | {"logins": 2}
    assert {key: "blocked" in it async for key, it in stored.items() if it["logins"] == 2} == {
        key: key in ("update", "read") for key in versions
    }


async def test_an_update_in_a_transaction_keeps_the_ttl_and_unknown_fields(atomix: Client, path: str) -> None:
    def log_in(old: User | None) -> User:
        return User(old.logins + 1 if old else 1)

    stored, value = atomix.map(path), atomix.value(f"{path}/v")
    for key in ("kept", "renewed"):
        await stored.put(key, NEWER, ttl=3600)
    await value.set(NEWER, ttl=3600)
    async with atomix.transaction() as txn:
        users = atomix.map(path, User).within(txn)
        assert [await users.update(key, log_in) for key in ("kept", "kept", "new")] == [
            User(2),
            User(3),
            User(1),
        ]
        await users.update("renewed", log_in, ttl=7200)
        await atomix.value(f"{path}/v", User).within(txn).update(log_in)
        assert await stored.within(txn).update("absent", lambda _: None) is None
        with pytest.raises(TypeError, match="returned None"):
            await stored.within(txn).update("kept", lambda _: None)
    assert (await stored.get("kept"), await value.get()) == (NEWER | {"logins": 3}, NEWER | {"logins": 2})
    ttls = [await value.ttl(), *[await stored.ttl(key) for key in ("kept", "renewed", "new", "absent")]]
    assert ttls == [*(pytest.approx(it, abs=600) for it in (3600, 3600, 7200)), math.inf, None]


async def test_an_unreadable_old_value_hides_no_change(atomix: Client, path: str) -> None:
    stored = atomix.map(path)
    for key in ("ada", "bob"):
        await stored.put(key, "an earlier format")
    async with atomix.map(path, User).watch() as watch:
        await stored.put("ada", NEWER)
        await stored.remove("bob")
        assert await watch.next(30) == Change("added", "ada", User(1), None)
        assert await watch.next(30) == Change("removed", "bob", None, None)


async def test_a_transaction_can_write_back_an_earlier_read(atomix: Client, path: str) -> None:
    await atomix.value(path).set([NEWER])
    async with atomix.transaction() as txn:
        value = atomix.value(path, list[User]).within(txn)
        users, _ = await value.get(), await value.get()
        assert users
        users[0].logins = 2
        value.set([*users])
    assert await atomix.value(path).get() == [NEWER | {"logins": 2}]


async def test_an_update_that_returns_nothing_erases_nothing(atomix: Client, path: str) -> None:
    await atomix.map(path).put("ada", ["tea"])
    kinds: list[Any] = [None, list[str], list[str] | None]
    untyped, typed, optional = (atomix.map(path, kind) for kind in kinds)
    lenient = atomix.map(path, Codec[Any](lambda it: it, lambda it: it))
    for carts, key in ((untyped, "ada"), (lenient, "ada"), (typed, "ada"), (typed, "bob")):
        with pytest.raises(TypeError, match="returned None"):
            await carts.update(key, lambda _: None)
    for carts in (untyped, optional):
        assert await carts.update("bob", lambda _: None) is None
    assert [pair async for pair in untyped.items()] == [("ada", ["tea"])]
    await optional.update("ada", lambda _: None)
    assert [pair async for pair in untyped.items()] == [("ada", None)]


async def test_a_limit_of_zero_is_rejected(atomix: Client, path: str) -> None:
    table, jobs = atomix.map(path, int), atomix.task_queue(f"{path}/jobs", int)
    await table.put("a", 1)
    for call in (
        lambda: table.put("a", 2, ttl=0),
        lambda: table.update("a", lambda _: 2, ttl=0),
        lambda: table.renew("a", 0),
        lambda: jobs.configure(QueueSettings(time_limit=0)),
        lambda: jobs.configure(QueueSettings(patience=0)),
    ):
        with pytest.raises(ValueError, match="more than zero"):
            await call()
    with pytest.raises(ValueError, match="more than zero"):
        table.within(atomix.transaction()).put("a", 2, ttl=0)
    assert (await table.get("a"), await table.ttl("a")) == (1, math.inf)
    await table.put("a", 2, ttl=1e-12)


@pytest.mark.parametrize("clients", [1, 2])
async def test_updates_of_a_hot_key_take_turns(atomix: Client, dev: Dev, path: str, clients: int) -> None:
    caller: ContextVar[int] = ContextVar("caller")
    calls, results = [], []

    async def increment(client: Client, own: int) -> None:
        def change(old: int | None) -> int:
            calls.append(caller.get() == own)
            return (old or 0) + 1

        caller.set(own)
        results.append(await client.map(path, int).update("hot", change))

    await atomix.map(path).put("hot", 0)
    async with Client(dev.url) as other, atomix.map(path, int).watch() as watch:
        await together(*(partial(increment, (atomix, other)[own % clients], own) for own in range(100)))
        assert [(await watch.next(30)).value for _ in range(100)] == list(range(1, 101))
    assert sorted(results) == list(range(1, 101)) and await atomix.map(path).get("hot") == 100
    assert all(calls)
    # On a loaded machine, a caller may miss its turn.
    assert len(calls) < 150 or clients > 1
