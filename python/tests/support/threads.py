"""Concurrency helpers for the synchronous tests. `tasks.py` has the asyncio versions."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextvars import copy_context

from .servers import until

__all__ = ["in_thread", "prepare", "sleep", "together", "until"]

sleep = time.sleep


def prepare(function: Callable[[], object]) -> Callable[[], object]:
    context = copy_context()
    return lambda: together(lambda: context.copy().run(function))


def in_thread(function: Callable[[], object]) -> None:
    together(function)


def together(*functions: Callable[[], object]) -> None:
    pool = ThreadPoolExecutor(len(functions))
    futures = [pool.submit(function) for function in functions]
    pool.shutdown(wait=False)
    for future in as_completed(futures):
        future.result()
