"""Detects secrets, such as pydantic's `SecretStr`, that a model's JSON replaces with a mask."""

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from ._round_trip import SCALARS

_MASK = "**********"


def has_masked_secret(model: Any, data: Any) -> bool:
    """Returns whether `data`, the JSON form of `model`, has a mask in place of one of its secrets.

    A secret is fine if the model excludes its field, or has a serializer that reveals or encrypts it.
    """
    masks = {mask for part in _parts(model) for mask in _masks(part)}
    return bool(masks) and any(mask in text for text in _texts(data) - _texts(model) for mask in masks)


def _texts(value: Any) -> set[str]:
    return {part for part in _parts(value) if isinstance(part, str)}


def _masks(part: Any) -> set[str]:
    if not hasattr(type(part), "get_secret_value"):
        return set()
    # Nothing is lost if the secret is empty, or is itself the mask.
    if part.get_secret_value() in ("", b"", _MASK, _MASK.encode()):
        return set()
    return {_MASK, str(part)} - {"", str(part.get_secret_value())}


def _parts(value: Any) -> Iterator[Any]:
    """Yields `value` and everything that it contains."""
    pending, seen = [value], set()
    while pending:
        yield (part := pending.pop())
        if type(part) in SCALARS or id(part) in seen:
            continue
        seen.add(id(part))
        if isinstance(part, Mapping):
            pending += [*part.keys(), *part.values()]
        elif isinstance(part, list | tuple | set | frozenset | deque):
            pending += part
        elif hasattr(type(part), "model_dump"):
            pending += [getattr(part, "__dict__", None), getattr(part, "model_extra", None)]
        elif dataclasses.is_dataclass(part):
            pending += [getattr(part, field.name, None) for field in dataclasses.fields(part)]
