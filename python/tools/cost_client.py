"""Python's column in `typescript/check cost`. It follows `typescript/tools/cost-client.ts`."""

import asyncio
import json
import sys
import time

from atomix_client.aio import Attempt, Client, TaskQueue

VALUE = "v" * 100
HANDLERS = 64


async def drain(tasks: TaskQueue[str], count: int) -> None:
    async def handle(attempt: Attempt[str]) -> None:
        nonlocal count
        assert attempt.data == VALUE
        count -= 1
        if count == 0:
            worker.stop()

    worker = tasks.worker(handle, concurrency=HANDLERS)
    await worker.run()


async def main(address: str) -> None:
    client = Client(address)
    table, tasks = client.map("/python/map", str), client.task_queue("/python/tasks", str)
    while line := await asyncio.to_thread(sys.stdin.readline):
        call, count = line.split()[0], int(line.split()[1])
        cpu, began = time.process_time(), time.perf_counter()
        match call:
            case "put":
                for _ in range(count):
                    await table.put("key", VALUE)
            case "get":
                for _ in range(count):
                    assert await table.get("key") == VALUE
            case "fill":
                await asyncio.gather(*(tasks.submit(VALUE) for _ in range(count)))
            case _:
                await drain(tasks, count)
        figures = {"cpu": time.process_time() - cpu, "seconds": time.perf_counter() - began}
        print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
