"""Concurrency helpers for the synchronous tests. `tasks.py` has the asyncio versions."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed

from .servers import until

__all__ = ["sleep", "together", "until"]

sleep = time.sleep


def together(*functions: Callable[[], object]) -> None:
    pool = ThreadPoolExecutor(len(functions))
    futures = [pool.submit(function) for function in functions]
    pool.shutdown(wait=False)
    for future in as_completed(futures):
        future.result()
