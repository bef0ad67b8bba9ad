"""Converts keys and values to and from JSON, using the same representations as Rust's serde."""

import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Generic,
    Literal,
    Protocol,
    TypeAlias,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)
from uuid import UUID

from ._errors import Undecodable
from ._round_trip import SCALARS, first_change

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    K = TypeVar("K", default=str)
    V = TypeVar("V", default=Any)
else:
    from typing import TypeVar

    K = TypeVar("K")
    V = TypeVar("V")


class Codec(Generic[V]):
    """A custom conversion between your values and JSON data.

    Pass a codec as a handle's `type` when the built-in conversions don't support your class. For example,
    `Codec(msgspec.to_builtins, lambda data: msgspec.convert(data, Price))` converts values with msgspec.

    You must make sure that `decode` reverses `encode`. A handle doesn't check this for a custom codec.

    Args:
        encode: Converts a value to the dictionaries, lists and scalars that represent it in JSON.
        decode: Converts JSON data, in the form that `json.loads` returns, back to a value.
    """

    def __init__(self, encode: Callable[[V], Any], decode: Callable[[Any], V]) -> None:
        self._encode = encode
        self._decode = decode

    def encode(self, value: V) -> Any:
        """Converts a value to the dictionaries, lists and scalars that represent it in JSON."""
        return self._encode(value)

    def decode(self, data: Any) -> V:
        """Converts JSON data, in the form that `json.loads` returns, to a value.

        Raises:
            Undecodable: The codec's `decode` function raised an exception.
        """
        try:
            return self._decode(data)
        except Exception as error:
            raise Undecodable(f"the stored data doesn't match the handle's type: {error}") from error


class _Alias(Protocol):
    @property
    def __value__(self) -> Any: ...


ValueType: TypeAlias = type[V] | Codec[V] | UnionType | _Alias | None

_MISFITS = (TypeError, ValueError, ArithmeticError)


def codec_of(kind: ValueType[V], *, is_exact: bool = True) -> Codec[V]:
    if isinstance(kind, Codec):
        return kind
    if kind in (None, Any, object):
        return Codec(_plain, _plain)

    def plain_parts(sent: Any, got: Any) -> list[tuple[Any, Any]] | None:
        return None if _has_choice(kind, []) else _plain_parts(sent, got)

    def encode(value: V) -> Any:
        data = _plain(value)
        # Decode the value now. Otherwise, a value of the wrong type would fail in every reader, far from the
        # code that wrote it.
        try:
            copy = _typed(kind, data)
        except _MISFITS as error:
            raise TypeError(f"the argument doesn't match the handle's `type` or `key`: {error}") from error
        if is_exact and copy is not value and (change := first_change(value, copy, plain_parts)):
            raise TypeError(_describe(*change))
        return data

    return Codec(encode, lambda data: _typed(kind, data))


def _has_choice(kind: Any, seen: list[Any]) -> bool:
    """Returns whether a type contains a union with more than one alternative besides `None`."""
    if kind in seen:
        return False
    seen.append(kind)
    kind = _meaning(kind)
    origin = get_origin(kind) or kind
    if origin in (Union, UnionType) and sum(it is not NoneType for it in _choices(kind)) > 1:
        return True
    inner = list(get_args(kind))
    if hasattr(origin, "model_fields"):
        inner += [field.annotation for field in origin.model_fields.values()]
    elif dataclasses.is_dataclass(origin) or is_typeddict(origin) or hasattr(origin, "_fields"):
        inner += get_type_hints(origin).values()
    return any(_has_choice(it, seen) for it in inner)


def _plain_parts(sent: Any, got: Any) -> list[tuple[Any, Any]] | None:
    """Lets a caller pass the JSON form of the declared type, such as a string for a UUID.

    Returns the pairs that remain to be compared, or `None` if `sent` isn't a lossless JSON form of `got`.
    """
    if type(got) in (*SCALARS, dict, list):
        return None
    if type(sent) in SCALARS:
        return []
    if type(sent) in (list, tuple) and isinstance(got, set | frozenset | bytes):
        is_plain = all(type(item) in SCALARS for item in sent)
        return [] if is_plain and len(sent) == len(got) else None
    if type(sent) is dict and isinstance(fields := _plain(got), dict) and sent.keys() <= fields.keys():
        return [(item, getattr(got, name, fields[name])) for name, item in sent.items()]
    return None


def _describe(sent: Any, got: Any) -> str:
    """Explains a failed round trip. The message contains only type names, because values may be secret."""
    name = type(sent).__name__
    if type(sent) is type(got):
        return (
            f"a value of type {name} in the argument would be read back with different content: check "
            "its dictionary keys and any fields that its class changes or doesn't store, or pass a "
            "Codec to the handle"
        )
    return (
        f"a value of type {name} in the argument would be read back as {type(got).__name__}: declare "
        "its exact type on the handle (if that is a union of similar classes, add a `Literal` field "
        "to tell them apart), or pass a Codec"
    )


def dumps(data: Any) -> str:
    return json.dumps(data, separators=(",", ":"), ensure_ascii=False, allow_nan=False)


def _plain(value: Any) -> Any:
    """Converts a value to JSON data, exactly as a reader would get it from `json.loads`."""
    if type(value) in SCALARS:
        return value
    if isinstance(value, Enum):
        return _plain(value.value)
    if isinstance(value, str | int | float):
        return json.loads(dumps(value))
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if dataclasses.is_dataclass(value):
        return {it.name: _plain(getattr(value, it.name)) for it in dataclasses.fields(value) if it.init}
    if isinstance(value, Mapping):
        fields = {_name(key): _plain(item) for key, item in value.items()}
        if len(fields) < len(value):
            raise TypeError(
                "two dictionary keys would become the same text in JSON, like 1 and '1': use keys of one type"
            )
        return fields
    if isinstance(value, Sequence):
        return [_plain(item) for item in value]
    if isinstance(value, set | frozenset):
        return sorted(map(_plain, value), key=dumps)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return {"secs": value // timedelta(seconds=1), "nanos": value.microseconds * 1000}
    if isinstance(value, UUID | Decimal | Path):
        return str(value)
    raise TypeError(f"{type(value).__name__} can't be converted to JSON: pass a Codec to the handle")


def _name(key: Any) -> str:
    data = _plain(key)
    if type(data) not in SCALARS:
        raise TypeError(
            f"{type(key).__name__} can't be a dictionary key in JSON: use a list of pairs instead"
        )
    return data if isinstance(data, str) else dumps(data)


def _key(kind: Any, name: str) -> Any:
    if kind is int:
        return int(name)
    try:
        return _typed(kind, name)
    except _MISFITS:
        with suppress(*_MISFITS):
            return _typed(kind, json.loads(name))
        raise


_hints = cache(get_type_hints)


def _bound(kind: Any, generic: Any, arguments: tuple[Any, ...]) -> Any:
    """Substitutes `arguments` for the type variables of the class or alias `generic` in `kind`."""
    if not arguments:
        return kind
    given = dict(zip(generic.__parameters__, arguments, strict=False))
    if isinstance(kind, TypeVar):
        return given.get(kind, kind)
    variables = getattr(kind, "__parameters__", ()) if get_origin(kind) else ()
    return kind[tuple(given.get(it, it) for it in variables)] if variables else kind


def _meaning(kind: Any) -> Any:
    """Returns the underlying type of a type alias or an `Annotated` type."""
    origin = get_origin(kind) or kind
    if origin is Annotated:
        return _meaning(get_args(kind)[0])
    if type(origin).__name__ == "TypeAliasType":
        return _meaning(_bound(origin.__value__, origin, get_args(kind)))
    return NoneType if kind is None else kind


def _choices(union: Any) -> Iterator[Any]:
    for kind in map(_meaning, get_args(union)):
        yield from _choices(kind) if get_origin(kind) in (Union, UnionType) else [kind]


def _expect(kind: type, data: Any) -> Any:
    if not isinstance(data, kind) or (isinstance(data, bool) and kind is int):
        raise TypeError(f"expected {kind.__name__}, found {type(data).__name__}")
    return data


def _typed(kind: Any, data: Any) -> Any:
    """Converts JSON data to the type `kind`, or raises an exception if the data doesn't fit."""
    if kind is type(data) and kind in SCALARS:
        return data
    kind = _meaning(kind)
    origin = get_origin(kind) or kind
    arguments = get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        # Return a copy, so that a caller can't modify the entries of a view.
        return _plain(data)
    if kind is float and type(data) is int:
        return float(data)
    if kind in (str, int, float, bool, NoneType):
        return _expect(kind, data)
    if origin in (Union, UnionType):
        is_exact = type(data) in SCALARS and type(data) in arguments
        return data if is_exact else _alternative(_choices(kind), data)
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
    if kind is timedelta:
        if _expect(dict, data).keys() != {"secs", "nanos"}:
            raise TypeError("a timedelta must be stored as an object with the fields `secs` and `nanos`")
        return timedelta(seconds=_expect(int, data["secs"]), microseconds=_expect(int, data["nanos"]) // 1000)
    if kind in (UUID, Decimal, Path):
        return kind(_expect(str, data))
    if isinstance(origin, type) and issubclass(origin, Enum):
        return origin(data)
    return _container(origin, arguments, data)


def _alternative(kinds: Iterator[Any], data: Any) -> Any:
    def misfit(kind: Any) -> int:
        """Ranks a union's alternatives, best first.

        A dataclass ranks by the number of fields that it would drop, and the data's exact type ranks first.
        """
        if dataclasses.is_dataclass(kind) and isinstance(data, dict):
            return len(data.keys() - {field.name for field in dataclasses.fields(kind)})
        return -1 if kind is type(data) else 0

    errors = []
    for kind in sorted(kinds, key=misfit):
        try:
            return _typed(kind, data)
        except _MISFITS as error:
            errors.append(str(error))
    raise TypeError("; or ".join(errors))


def _field(kind: Any, owner: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    if arguments and (bound := _bound(kind, owner, arguments)) is not kind:
        # Versions up to 0.1.4 accepted any value for a type variable. To keep such data readable, fall back
        # to the unbound type if the value doesn't fit.
        with suppress(*_MISFITS):
            return _typed(bound, data)
    return _typed(kind, data)


def _container(origin: Any, arguments: tuple[Any, ...], data: Any) -> Any:
    if hasattr(origin, "__dataclass_fields__") or is_typeddict(origin):
        # Ignore unknown fields, so that a newer version of the application can add some.
        fields = _expect(dict, data)
        if missing := set(getattr(origin, "__required_keys__", ())) - fields.keys():
            raise TypeError(f"{origin.__name__} is missing the required fields {sorted(missing)}")
        known = [(name, kind) for name, kind in _hints(origin).items() if name in fields]
        return origin(**{name: _field(kind, origin, arguments, fields[name]) for name, kind in known})
    if origin in (dict, Mapping):
        key, value = arguments or (Any, Any)
        pairs = _expect(dict, data).items()
        return {_key(key, name): _typed(value, item) for name, item in pairs}
    if hasattr(origin, "_fields"):
        return origin(*_container(tuple, tuple(_hints(origin).values()), data))
    if origin is tuple and arguments and arguments[-1] is not ...:
        return tuple(_typed(*pair) for pair in zip(arguments, _expect(list, data), strict=True))
    if origin in (list, tuple, set, frozenset, bytes, Sequence):
        items = [_typed(arguments[0] if arguments else Any, item) for item in _expect(list, data)]
        return items if origin is Sequence else origin(items)
    raise TypeError(f"{origin!r} can't be read from JSON: pass a Codec to the handle")
