# Generated from aio/_task_options.py by tools/generate.py. Don't edit.
"""The options that submissions and schedules share."""

from collections.abc import Mapping
from typing import Any


def task_options(
    priority: int, key: str | None, rerun: bool, group: str | None, headers: Mapping[str, str] | None
) -> dict[str, Any]:
    if key == "" or group == "":
        raise ValueError("a task's `key` or `group` can't be empty: pass a nonempty string or None")
    names = {name: str(text) for name, text in (("key", key), ("group", group)) if text is not None}
    options = {"priority": priority, "rerun": rerun, "headers": dict(headers or {})}
    return {name: value for name, value in options.items() if value} | names
