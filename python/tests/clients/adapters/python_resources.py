"""The Python adapter's calls for the resources that only their own scenarios use."""

from typing import Any

from atomix_client import Item, Page, Schedule
from atomix_client.aio import Client, Journal, RateLimiter
from tests.support.tasks import sleep

READER = "billing"


def limiter(client: Client, path: str) -> RateLimiter:
    return client.rate_limiter(path, 1, 3600, burst=10)


async def call_resource(client: Client, path: str, command: Any) -> object:
    match command["op"]:
        case "set_add":
            return await client.set(f"{path}/set", str).add(command["value"])
        case "multimap_put":
            return await client.multimap(f"{path}/multimap", str).put("k", command["value"])
        case "push":
            await client.queue(f"{path}/queue", str).push(command["value"])
        case "pop":
            return await client.queue(f"{path}/queue", str).pop()
        case "next_id":
            return str(await client.ids(f"{path}/ids").next_id())
        case "set_permits":
            return await client.semaphore(f"{path}/semaphore", 1).set_permits(command["permits"])
        case "acquire_all":
            names = ("requests", "tokens")
            limits = [(limiter(client, f"{path}/{name}"), command["key"], command[name]) for name in names]
            joint = await RateLimiter.try_acquire_all(limits)
            return [joint.is_permitted, [limit.remaining for limit in joint.limits]]
        case "settle":
            tokens = limiter(client, f"{path}/tokens")
            await tokens.settle(command["key"], estimated=command["estimated"], actual=command["actual"])
        case "schedule":
            async with client.task_queue(f"{path}/tasks", str).schedule("s", Schedule.every(1), "tick"):
                await sleep(3600)
        case _:
            return await call_journal(client.journal(f"{path}/journal", str), command)
    return None


def start_of(command: Any) -> Any:
    return int(command["after"]) if command["after"].isdigit() else command["after"]


def page_of(command: Any) -> Page[str]:
    return Page(int(command["from"]), [Item(int(command["to"]), 0, "")], 0)


async def call_journal(journal: Journal[str], command: Any) -> object:
    match command["op"]:
        case "create_journal":
            await journal.create(max_age=3600, max_bytes=command["max_bytes"], when_full="reject")
        case "append":
            return str(await journal.append(command["value"]))
        case "read_page":
            page = await (await journal.reader(READER)).read()
            return {"from": str(page.after), "to": str(page.end), "values": [it.value for it in page.items]}
        case "advance":
            await (await journal.reader(READER)).advance(page_of(command))
        case "rewind":
            return str(await (await journal.reader(READER)).rewind(start_of(command)))
        case _:
            raise ValueError(f"{command} isn't valid here")
    return None
