"""Converts values to JSON data, using the same representations as Rust's serde."""

import dataclasses
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any
from uuid import UUID

from ._annotations import dataclass_fields, is_ordinary_dataclass
from ._masking import has_masked_secret
from ._round_trip import SCALARS
from ._tagged import dumps


def plain(value: Any, owners: tuple[Any, ...] | None = None) -> Any:
    """Converts a value to JSON data, exactly as a reader would get it.

    Dataclass fields with `init=False` are included only if you pass `owners`, which lists the dataclass
    instances that contain `value`.
    """
    if type(value) in SCALARS:
        return value
    # A large value consists mostly of these types, so they skip the slower checks below.
    if type(value) is list:
        return [item if type(item) in SCALARS else plain(item, owners) for item in value]
    if type(value) is dict:
        return _mapping(value, owners)
    if is_ordinary_dataclass(type(value)):
        return _dataclass(value, owners)
    if isinstance(value, Enum):
        return plain(value.value)
    if isinstance(value, str | int | float):
        return json.loads(json.dumps(value))
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if hasattr(value, "model_dump"):
        data = _model(value)
        if has_masked_secret(value, data):
            raise TypeError(
                f"a secret in {type(value).__name__} would be read back as asterisks: give its field a "
                "`field_serializer` that calls `get_secret_value`, or pass a Codec to the handle"
            )
        return data
    if dataclasses.is_dataclass(value):
        return _dataclass(value, owners)
    if isinstance(value, Mapping):
        return _mapping(value, owners)
    if isinstance(value, Sequence):
        return [plain(item, owners) for item in value]
    if isinstance(value, set | frozenset):
        return sorted((plain(item, owners) for item in value), key=_order)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return {"secs": value // timedelta(seconds=1), "nanos": value.microseconds * 1000}
    if isinstance(value, UUID | Decimal | Path):
        return str(value)
    raise TypeError(f"{type(value).__name__} can't be converted to JSON: pass a Codec to the handle")


def _mapping(value: Mapping[Any, Any], owners: tuple[Any, ...] | None) -> dict[str, Any]:
    fields = {
        key if type(key) is str else name_of(key): item if type(item) in SCALARS else plain(item, owners)
        for key, item in value.items()
    }
    if len(fields) < len(value):
        raise TypeError(
            "two dictionary keys would become the same text in JSON, like 1 and '1': use keys of one type"
        )
    return fields


def name_of(key: Any) -> str:
    """Returns the string that stands for a dictionary key in JSON."""
    data = plain(key)
    if type(data) not in SCALARS:
        raise TypeError(
            f"{type(key).__name__} can't be a dictionary key in JSON: use a list of pairs instead"
        )
    return data if isinstance(data, str) else dumps(data)


def _order(data: Any) -> str:
    return json.dumps(data, separators=(",", ":"), ensure_ascii=False, default=list)


def outline(value: Any) -> Any:
    """Like `plain`, but only for finding out which fields a value has. Their content may be wrong."""
    if hasattr(value, "model_dump"):
        return _model(value)
    if dataclasses.is_dataclass(value):
        return dict.fromkeys(field.name for field in dataclasses.fields(value) if field.init)
    return plain(value)


def _model(value: Any) -> Any:
    try:
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    except ValueError as error:
        # Raise outside this block, because pydantic's exception may quote the value.
        cause = type(error).__name__
    raise TypeError(f"{type(value).__name__} can't be converted to JSON, because pydantic raised {cause}")


def _dataclass(value: Any, owners: tuple[Any, ...] | None) -> dict[str, Any]:
    if owners is not None:
        if any(owner is value for owner in owners):
            raise TypeError(f"{type(value).__name__} can't be converted to JSON, because it contains itself")
        owners = (*owners, value)
    fields = {}
    for field in dataclass_fields(value if isinstance(value, type) else type(value)):
        if field.init:
            item = getattr(value, field.name)
            fields[field.name] = item if type(item) in SCALARS else plain(item, owners)
        elif owners and field.compare:
            # Such a field often holds something that can't be stored, like a lock or a reference to a parent.
            with suppress(AttributeError, TypeError):
                fields[field.name] = plain(getattr(value, field.name), owners)
    return fields
