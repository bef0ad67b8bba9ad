"""The Python adapter's calls for the resources that only their own scenarios use."""

from typing import Any

from atomix_client import Schedule
from atomix_client.aio import Client, RateLimiter
from tests.support.tasks import sleep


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
            raise ValueError(f"{command} isn't valid here")
    return None
