"""Converts an asyncio test to a synchronous one, preserving its line numbers."""

from tools.generate import synchronous


def for_threads(source: str) -> str:
    source = source.replace("atomix_client.aio", "atomix_client").replace("support.tasks", "support.threads")
    return synchronous(source)
