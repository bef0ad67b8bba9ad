"""Converts a test of the asyncio face to one of the synchronous face. Its lines keep their numbers."""

from tools.generate import synchronous


def for_threads(source: str) -> str:
    source = source.replace("atomix_client.aio", "atomix_client").replace("support.tasks", "support.threads")
    return synchronous(source)
