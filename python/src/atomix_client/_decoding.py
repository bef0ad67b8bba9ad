"""Converts JSON data to the type that a handle declares."""

import dataclasses
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from inspect import signature
from pathlib import Path
from types import GenericAlias, NoneType
from typing import Any, Literal, TypeVar, get_args, get_origin
from uuid import UUID

from ._annotations import (
    bound,
    choices,
    hints,
    is_ordinary_dataclass,
    is_typed_dict,
    is_union,
    meaning,
    required_keys,
)
from ._encoding import plain
from ._misfit import Misfit, misfit_of
from ._round_trip import SCALARS

typed_dicts: ContextVar[dict[int, tuple[Any, type]] | None] = ContextVar("typed_dicts", default=None)
"""If set, receives each decoded `TypedDict` and its class by object ID. The object doesn't know its class."""

_TIME_OF_DAY = re.compile(r"(\d\d:\d\d):(\d\d)(?:[.,](\d+))?")


def typed(kind: Any, data: Any) -> Any:
    """Converts JSON data to the type `kind`, or raises `Misfit`."""
    if kind is type(data) and kind in SCALARS:
        return data
    try:
        # A large value consists mostly of these types, so they skip the slower checks in `_converted`.
        if type(kind) is type and is_ordinary_dataclass(kind):
            return _dataclass(kind, (), data)
        if type(kind) is GenericAlias and kind.__origin__ is list:
            return _items(kind.__args__, data)
        return _converted(meaning(kind), data)
    except (TypeError, ValueError, ArithmeticError) as error:
        misfit = misfit_of(error, meaning(kind), data)
    raise misfit


def _part(step: str, kind: Any, data: Any) -> Any:
    try:
        return typed(kind, data)
    except Misfit as misfit:
        misfit.place = step + misfit.place
        raise


def _expect(kind: type, data: Any) -> Any:
    if kind is type(data):
        return data
    if kind is list and isinstance(data, bytes):
        return list(data)
    if not isinstance(data, kind) or (isinstance(data, bool) and kind is int):
        raise Misfit(f"expected {kind.__name__}, found {type(data).__name__}")
    return data


def _converted(kind: Any, data: Any) -> Any:
    origin = get_origin(kind) or kind
    arguments = get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        # Return a copy, so that a caller can't modify the entries of a view.
        return plain(data)
    if kind is float and type(data) is int:
        return float(data)
    if kind in (str, int, float, bool, NoneType):
        return _expect(kind, data)
    if kind in (bytes, bytearray):
        # Earlier releases stored bytes as a list of numbers, and keys still have that form.
        return kind(data if isinstance(data, bytes) else _expect(list, data))
    if is_union(kind):
        is_exact = type(data) in SCALARS and type(data) in arguments
        return data if is_exact else _alternative(choices(kind), data)
    if origin is Literal:
        for choice in arguments:
            if plain(choice) == data or (isinstance(choice, bytes) and list(choice) == data):
                return choice
        raise Misfit(f"expected one of {arguments}")
    if hasattr(kind, "__supertype__"):
        return typed(kind.__supertype__, data)
    if hasattr(kind, "model_validate_json"):
        return _model(kind, data)
    if kind in (datetime, date, time):
        return kind.fromisoformat(_iso_format(_expect(str, data)))
    if kind is timedelta:
        if _expect(dict, data).keys() != {"secs", "nanos"}:
            raise Misfit("a timedelta must be stored as an object with the fields `secs` and `nanos`")
        return timedelta(seconds=_expect(int, data["secs"]), microseconds=_expect(int, data["nanos"]) // 1000)
    if kind in (UUID, Decimal, Path):
        return kind(_expect(str, data))
    if isinstance(origin, type) and issubclass(origin, Enum):
        return origin(data)
    return _container(origin, arguments, data)


def _iso_format(text: str) -> str:
    """Rewrites any RFC 3339 timestamp in the narrow form that Python 3.10 can parse."""

    def time_of_day(match: re.Match[str]) -> str:
        if match[2] == "60":
            # Python has no leap seconds.
            return f"{match[1]}:59.999999"
        return f"{match[1]}:{match[2]}.{match[3][:6]:0<6}" if match[3] else match[0]

    return re.sub("[Zz]$", "+00:00", _TIME_OF_DAY.sub(time_of_day, text, count=1))


def _model(kind: Any, data: Any) -> Any:
    has_bytes = False

    def as_list(content: bytes) -> list[int]:
        nonlocal has_bytes
        has_bytes = True
        return list(content)

    try:
        return kind.model_validate_json(json.dumps(data, default=as_list))
    except ValueError:
        # pydantic reads bytes as a `list[int]` only from JSON, and as `bytes` only from Python objects.
        if not has_bytes:
            raise
    return kind.model_validate(plain(data))


def _alternative(kinds: Iterator[Any], data: Any) -> Any:
    def rank(kind: Any) -> int:
        """Ranks a union's alternatives, best first.

        A dataclass ranks by the number of fields that it would drop, and the data's exact type ranks first.
        """
        if dataclasses.is_dataclass(kind) and isinstance(data, dict):
            return len(data.keys() - {field.name for field in dataclasses.fields(kind)})
        return -1 if kind is type(data) else 0

    errors = []
    for kind in sorted(kinds, key=rank):
        try:
            return typed(kind, data)
        except Misfit as misfit:
            errors.append(str(misfit))
    raise Misfit("; or ".join(errors))


def _key(kind: Any, name: str) -> Any:
    try:
        return int(name) if kind is int else typed(kind, name)
    except (Misfit, ValueError):
        with suppress(Misfit, ValueError):
            return typed(kind, json.loads(name))
    raise Misfit(f"a dictionary key can't be converted to {getattr(kind, '__name__', kind)}")


def _fields(origin: Any, arguments: tuple[Any, ...], data: Any, required: frozenset[str]) -> dict[str, Any]:
    """Converts the fields that a class has. Ignores others, so that a newer release can add some."""

    if not _expect(dict, data).keys() >= required:
        raise Misfit(f"{origin.__name__} is missing the required fields {sorted(required - data.keys())}")
    fields = {}
    for name, kind in hints(origin).items():
        if name not in data:
            continue
        item = data[name]
        if arguments and (exact := bound(kind, origin, arguments)) is not kind:
            # Versions up to 0.1.4 accepted any value for a type variable. To keep such data readable, fall
            # back to the unbound type if the value doesn't fit.
            with suppress(Misfit):
                fields[name] = typed(exact, item)
                continue
        fields[name] = item if kind is type(item) and kind in SCALARS else _part(f".{name}", kind, item)
    return fields


def _items(arguments: tuple[Any, ...], data: Any) -> list[Any]:
    kind = arguments[0] if arguments else Any
    return [
        it if kind is type(it) and kind in SCALARS else _part("[]", kind, it) for it in _expect(list, data)
    ]


@cache
def _constructor(kind: Any) -> tuple[frozenset[str], tuple[str, ...]]:
    """Returns the fields that a dataclass's constructor requires, and those that it doesn't accept."""
    parameters = signature(kind).parameters.values()
    required = frozenset(it.name for it in parameters if it.default is it.empty and it.name in hints(kind))
    return required, tuple(field.name for field in dataclasses.fields(kind) if not field.init)


def _dataclass(origin: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    required, others = _constructor(origin)
    fields = _fields(origin, arguments, data, required)
    if not others:
        return origin(**fields)
    assigned = {name: fields.pop(name) for name in others if name in fields}
    value = origin(**fields)
    for name, item in assigned.items():
        # This also works for a frozen class. A property without a setter keeps its computed value.
        with suppress(AttributeError):
            object.__setattr__(value, name, item)
    return value


def _container(origin: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    if hasattr(origin, "__dataclass_fields__"):
        return _dataclass(origin, arguments, data)
    if is_typed_dict(origin):
        fields = _fields(origin, arguments, data, required_keys(origin))
        if (found := typed_dicts.get()) is not None:
            found[id(fields)] = (fields, origin)
        return fields
    if origin in (dict, Mapping):
        key, value = arguments or (Any, Any)
        return {_key(key, name): _part("[]", value, item) for name, item in _expect(dict, data).items()}
    if hasattr(origin, "_fields"):
        return origin(*_container(tuple, tuple(hints(origin).values()), data))
    if origin is tuple and arguments and arguments[-1] is not ...:
        if len(items := _expect(list, data)) != len(arguments):
            raise Misfit(f"expected {len(arguments)} items, found {len(items)}")
        return tuple(_part("[]", *pair) for pair in zip(arguments, items, strict=True))
    if origin in (list, tuple, set, frozenset, Sequence):
        items = _items(arguments, data)
        return items if origin is Sequence else origin(items)
    raise Misfit(f"{origin!r} can't be read from JSON: pass a Codec to the handle")
