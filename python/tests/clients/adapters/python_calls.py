"""The adapter for Python. It never passes a guard to a write, because Python fences implicitly."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from atomix_client import (
    AtomixError,
    Dead,
    Fenced,
    Lost,
    NoResult,
    NotDone,
    Page,
    Postpone,
    Synced,
    TaskHistory,
    Unknown,
    Unmet,
)
from atomix_client.aio import Attempt, Client, Guard, Shard, Step, Transaction
from tests.clients.adapters import blocking_runtime as threads
from tests.clients.adapters.asyncio_runtime import Scope, open_scope, run_callers
from tests.clients.adapters.python_resources import READER, call_resource, page_of, start_of

ERRORS = {
    Unknown: "unknown",
    Lost: "lost",
    Fenced: "lost",
    Unmet: "unmet",
    NotDone: "not-done",
    NoResult: "not-done",
}
FAILURES: dict[str, Callable[[str], Exception]] = {
    "fail": RuntimeError,
    "dead": Dead,
    "postpone": partial(Postpone, after=0.001),
}


@dataclass
class User:
    notes: list[str]


def with_note(note: str, user: User | None) -> User:
    return User([*(user.notes if user else []), note])


class Adapter:
    def __init__(self, settings: dict[str, Any]) -> None:
        timeouts = {name: settings[name] for name in ("timeout", "session_timeout")}
        self.runner = settings["runner"]
        self.path = path = settings["path"]
        self.client = Client(settings["url"], **timeouts)
        self.map = self.client.map(f"{path}/map", str)
        self.users = self.client.map(f"{path}/users", User)
        self.counter = self.client.number(f"{path}/counter")
        self.tasks = self.client.task_queue(f"{path}/tasks", str)
        self.lock = self.client.lock(f"{path}/lock")
        self.topic = self.client.topic(f"{path}/topic", str)
        self.journal = self.client.journal(f"{path}/journal", str)

    async def serve(self, guard: Guard | None, step: Step | None = None, /, **greeting: object) -> object:
        """Opens a scope and runs its commands. Returns or raises what the runner wants."""
        async with open_scope(self.runner, **greeting) as scope:
            while (command := await scope.next())["op"] != "return":
                if command["op"] == "await_loss" and guard:
                    await guard.lost()
                    guard.check()
                if command["op"] == "await_stop" and isinstance(guard, Shard):
                    await guard.stopping()
                    return None
                if command["op"] in ("step", "sleep") and isinstance(guard, Attempt):
                    scope.send({"ok": await self.call_step(command, guard)})
                    continue
                try:
                    scope.send({"ok": await self.call(command, scope, guard, step)})
                except (AtomixError, RuntimeError) as error:
                    name = next((name for kind, name in ERRORS.items() if isinstance(error, kind)), "other")
                    scope.send({"error": name, "text": repr(error)})
        if command["result"] in FAILURES:
            raise FAILURES[command["result"]]("the scenario says so")
        return command.get("value")

    async def call_step(self, command: Any, attempt: Attempt[str]) -> object:
        async def work(step: Step) -> object:
            return await self.serve(attempt, step, scope="step", key=step.key)

        if command["op"] == "step":
            return await attempt.step(command["name"], work, str)
        await attempt.sleep(command["name"], command["seconds"])
        return None

    async def call(self, command: Any, scope: Scope, guard: Guard | None, step: Step | None) -> object:
        match command["op"]:
            case "get":
                return await self.map.get(command["key"])
            case "put":
                await self.map.put(command["key"], command["value"])
            case "add":
                await self.counter.add()
            case "update":
                await self.users.update(command["key"], partial(with_note, command["note"]))
            case "submit":
                await self.tasks.submit(command["task"])
            case "publish":
                await self.topic.publish(command["message"])
            case "transact":
                await self.client.transact(partial(self.run_transaction, guard, step))
            case "process":
                await (await self.journal.reader(READER)).process(partial(self.run_transaction, guard, step))
            case "follow":
                await self.follow(command, scope)
            case "lock":
                async with self.lock as held:
                    await self.serve(held, scope="lock", token=held.token)
            case "work":
                undo = self.undo if command.get("undo") else None
                await self.tasks.worker(self.handle, concurrency=command["concurrency"], undo=undo).run()
            case "progress" if isinstance(guard, Attempt):
                await guard.progress(command["value"])
            case "result":
                return await self.tasks.result(int(command["id"]))
            case "follow_task":
                async for status in self.tasks.follow(int(command["id"])):
                    scope.send({"ok": [status.outcome or "pending", status.progress]})
            case "join":
                shards = self.client.shards(f"{self.path}/shards", command["shards"], str)
                await shards.member(command["name"], "", grace=0).run(self.own)
            case "block":
                with threads.open_scope(self.runner, scope="blocked") as blocked:
                    blocked.next()
            case "watch" | "view" | "subscribe" as stream:
                await getattr(self, stream)(scope)
            case _:
                return await call_resource(self.client, self.path, command)
        return None

    async def handle(self, attempt: Attempt[str]) -> object:
        return await self.serve(attempt, scope="task", task=attempt.data, attempt=attempt.number)

    async def undo(self, attempt: Attempt[str], history: TaskHistory) -> None:
        steps = {name: history.output(name, str) for name, step in history.steps.items() if not step.is_sleep}
        await self.serve(attempt, scope="undo", task=attempt.data, outcome=history.outcome, steps=steps)

    async def own(self, shard: Shard) -> None:
        await self.serve(shard, scope="shard", shard=shard.id, token=shard.token)

    async def run_transaction(
        self, guard: Guard | None, step: Step | None, txn: Transaction, page: Page[str] | None = None
    ) -> None:
        values = [item.value for item in page.items] if page else None
        async with open_scope(self.runner, scope="transaction", values=values) as scope:
            while (command := await scope.next())["op"] != "return":
                scope.send({"ok": await self.call_within(txn, command, guard, step)})
        if command["result"] != "done":
            raise NotDone("the scenario says so")

    async def call_within(
        self, txn: Transaction, command: Any, guard: Guard | None, step: Step | None
    ) -> object:
        match command["op"]:
            case "get":
                return await self.map.within(txn).get(command["key"])
            case "put":
                self.map.within(txn).put(command["key"], command["value"])
            case "add":
                self.counter.within(txn).add()
            case "update":
                await self.users.within(txn).update(command["key"], partial(with_note, command["note"]))
            case "submit":
                self.tasks.within(txn).submit(command["task"])
            case "append":
                self.journal.within(txn).append(command["value"])
            case "advance":
                (await self.journal.reader(READER)).within(txn).advance(page_of(command))
            case "require_absent":
                self.map.within(txn).require_absent(command["key"])
            case "complete" if isinstance(guard, Attempt):
                guard.within(txn).done(command.get("value"))
            case "finish_step" if step:
                step.within(txn).done(command["value"])
            case "put_outside":
                await self.map.put(command["key"], command["value"])
            case _:
                raise ValueError(f"{command} isn't valid here")
        return None

    async def watch(self, scope: Scope) -> None:
        async for change in self.map.watch(syncing=True):
            if isinstance(change, Synced):
                scope.send({"ok": ["synced"]})
            elif change.kind == "removed":
                scope.send({"ok": ["remove", change.key]})
            else:
                scope.send({"ok": ["put", change.key, change.value]})

    async def follow(self, command: Any, scope: Scope) -> None:
        follower = await self.journal.follow(start_of(command))
        scope.send({"ok": ["following"]})
        async for item in follower:
            scope.send({"ok": [str(item.position), item.value]})

    async def view(self, scope: Scope) -> None:
        async with self.map.view() as view:
            while True:
                scope.send({"ok": view.copy()})
                await view.changed()

    async def subscribe(self, scope: Scope) -> None:
        async with self.topic.subscribe(on_gap=lambda: scope.send({"ok": ["gap"]})) as messages:
            scope.send({"ok": ["subscribed"]})
            async for message in messages:
                scope.send({"ok": ["message", message]})


def main(settings: dict[str, Any]) -> None:
    run_callers(partial(Adapter(settings).serve, None, scope="caller"))
