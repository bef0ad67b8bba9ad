"""Converts keys and values to and from JSON, in the forms that serde gives them."""

import dataclasses
import json
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)
from uuid import UUID

from ._errors import Undecodable

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    K = TypeVar("K", default=str)
    V = TypeVar("V", default=Any)
else:
    from typing import TypeVar

    K = TypeVar("K")
    V = TypeVar("V")


class Codec(Generic[V]):
    """A conversion of your own, in place of a type. Its other side is what `json.loads` returns.

    Example: `Codec(msgspec.to_builtins, lambda data: msgspec.convert(data, Price))`.
    """

    def __init__(self, encode: Callable[[V], Any], decode: Callable[[Any], V]) -> None:
        self._encode = encode
        self._decode = decode

    def encode(self, value: V) -> Any:
        """Returns the lists, dictionaries and scalars that stand for a value."""
        return self._encode(value)

    def decode(self, data: Any) -> V:
        """Returns the value, or raises `Undecodable`."""
        try:
            return self._decode(data)
        except Exception as error:
            raise Undecodable(f"stored data does not fit the handle's type: {error}") from error


def codec_of(kind: type[V] | Codec[V] | None) -> Codec[V]:
    if isinstance(kind, Codec):
        return kind

    def encode(value: V) -> Any:
        data = _plain(value)
        if kind is None:
            return data
        # A value of another type would otherwise fail in each reader, far from its cause.
        try:
            _typed(kind, data)
        except (TypeError, ValueError) as error:
            raise TypeError(f"the argument does not fit the handle's `type` or `key`: {error}") from error
        return data

    return Codec(encode, lambda data: _typed(kind or Any, data))


def dumps(data: Any) -> str:
    return json.dumps(data, separators=(",", ":"), ensure_ascii=False, allow_nan=False)


def _plain(value: Any) -> Any:
    if isinstance(value, Enum):
        return _plain(value.value)
    if value is None or isinstance(value, str | int | float):
        return value
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if dataclasses.is_dataclass(value):
        return {it.name: _plain(getattr(value, it.name)) for it in dataclasses.fields(value) if it.init}
    if isinstance(value, Mapping):
        return {_plain(key): _plain(item) for key, item in value.items()}
    if isinstance(value, Sequence):
        return [_plain(item) for item in value]
    if isinstance(value, set | frozenset):
        return sorted(map(_plain, value), key=dumps)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, UUID | Decimal | Path):
        return str(value)
    raise TypeError(f"{type(value).__name__} has no form in JSON: give the handle a Codec")


_hints = cache(get_type_hints)


def _expect(kind: type, data: Any) -> Any:
    if not isinstance(data, kind) or (isinstance(data, bool) and kind is int):
        raise TypeError(f"expected {kind.__name__}, found {type(data).__name__}")
    return data


def _typed(kind: Any, data: Any) -> Any:
    origin = get_origin(kind) or kind
    arguments = get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        # The copy keeps a caller from changing the entries of a view.
        return _plain(data)
    if kind is float and type(data) is int:
        return float(data)
    if kind in (str, int, float, bool, NoneType):
        return _expect(kind, data)
    if origin in (Union, UnionType):
        return _alternative(arguments, data)
    if origin is Literal:
        for choice in arguments:
            if _plain(choice) == data:
                return choice
        raise ValueError(f"expected one of {arguments}")
    if hasattr(kind, "__supertype__"):
        return _typed(kind.__supertype__, data)
    if hasattr(kind, "model_validate_json"):
        return kind.model_validate_json(dumps(data))
    if kind in (datetime, date, time):
        return kind.fromisoformat(_expect(str, data).replace("Z", "+00:00"))
    if kind in (UUID, Decimal, Path):
        return kind(_expect(str, data))
    if isinstance(origin, type) and issubclass(origin, Enum):
        return origin(data)
    return _container(origin, arguments, data)


def _alternative(kinds: tuple[Any, ...], data: Any) -> Any:
    def misfit(kind: Any) -> int:
        """Counts the fields that a dataclass would drop. A scalar prefers its own type."""
        if dataclasses.is_dataclass(kind) and isinstance(data, dict):
            return len(data.keys() - {field.name for field in dataclasses.fields(kind)})
        return -1 if kind is type(data) else 0

    errors = []
    for kind in sorted(kinds, key=misfit):
        try:
            return _typed(kind, data)
        except (TypeError, ValueError) as error:
            errors.append(str(error))
    raise TypeError("; or ".join(errors))


def _container(origin: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    if hasattr(origin, "__dataclass_fields__") or is_typeddict(origin):
        # Unknown fields are ignored, so that a newer program can add one.
        fields = _expect(dict, data)
        if missing := set(getattr(origin, "__required_keys__", ())) - fields.keys():
            raise TypeError(f"{origin.__name__} needs the fields {sorted(missing)}")
        return origin(
            **{name: _typed(it, fields[name]) for name, it in _hints(origin).items() if name in fields}
        )
    if origin in (dict, Mapping):
        key, value = arguments or (Any, Any)
        pairs = _expect(dict, data).items()
        return {int(name) if key is int else _typed(key, name): _typed(value, item) for name, item in pairs}
    if hasattr(origin, "_fields"):
        return origin(*_container(tuple, tuple(_hints(origin).values()), data))
    if origin is tuple and arguments and arguments[-1] is not ...:
        return tuple(_typed(*pair) for pair in zip(arguments, _expect(list, data), strict=True))
    if origin in (list, tuple, set, frozenset, bytes, Sequence):
        items = [_typed(arguments[0] if arguments else Any, item) for item in _expect(list, data)]
        return items if origin is Sequence else origin(items)
    raise TypeError(f"{origin!r} can't be read from JSON: give the handle a Codec")
