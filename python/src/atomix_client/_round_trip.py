"""Compares a value with what a reader would get for it.

`==` does not do: it tells a tuple from a list, takes `True` for 1, and many classes lack it or narrow it.
"""

import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, time
from decimal import Decimal
from enum import Enum
from types import NoneType
from typing import Any

SCALARS = frozenset({str, int, float, bool, NoneType})

_Parts = Iterable[tuple[Any, Any]]


def first_change(
    value: Any, copy: Any, plain_parts: Callable[[Any, Any], _Parts | None] | None = None
) -> tuple[Any, Any] | None:
    """Returns a part of the value that differs in the copy, with its counterpart.

    `plain_parts` gets each pair that differs, and may return other pairs to compare in its place.
    """
    pending = [(value, copy)]
    # A field that the constructor sets may lead back to its owner. The pairs keep their ids from reuse.
    seen = {}
    while pending:
        sent, got = pair = pending.pop()
        if (id(sent), id(got)) in seen:
            continue
        seen[id(sent), id(got)] = pair
        parts = _parts(sent, got)
        if parts is None and plain_parts:
            parts = plain_parts(sent, got)
        if parts is None:
            return pair
        pending += [part for part in parts if part[0] is not part[1]]
    return None


def _parts(sent: Any, got: Any) -> _Parts | None:
    """Returns the pairs that are left to compare, or `None` if the two differ already."""
    if type(got) in SCALARS or isinstance(sent, str | bytes | bytearray | Enum):
        return () if _is_equal(sent, got) else None
    if dataclasses.is_dataclass(sent):
        if type(sent) is not type(got):
            return None
        return _attributes(sent, got, [it.name for it in dataclasses.fields(sent) if it.init or it.compare])
    if hasattr(type(sent), "model_fields"):
        return _model_parts(sent, got)
    if isinstance(sent, Mapping) and isinstance(got, Mapping):
        return _paired(sent, got, lambda key, other: [(key, other), (sent[key], got[other])])
    if isinstance(sent, set | frozenset) and isinstance(got, set | frozenset):
        return _paired(sent, got, lambda item, other: [(item, other)])
    if isinstance(sent, Sequence) and isinstance(got, Sequence) and not isinstance(got, str | bytes):
        loses_names = hasattr(sent, "_fields") and type(got) not in (type(sent), tuple)
        return None if loses_names or len(sent) != len(got) else zip(sent, got, strict=True)
    return () if _is_equal(sent, got) else None


def _attributes(sent: Any, got: Any, names: Iterable[str]) -> _Parts:
    return [(getattr(sent, name, None), getattr(got, name, None)) for name in names]


def _model_parts(sent: Any, got: Any) -> _Parts | None:
    def origin(model: Any) -> Any:
        return getattr(model, "__pydantic_generic_metadata__", {}).get("origin") or type(model)

    if origin(sent) is not origin(got):
        return None
    parts = [(sent.model_extra, got.model_extra)]
    for name, field in type(sent).model_fields.items():
        own, other = vars(sent).get(name), vars(got).get(name)
        # pydantic does not convert a default, such as a text for a URL, until it reads that again.
        is_default = own is field.default and name not in sent.model_fields_set
        is_converted = is_default and type(own) in SCALARS and type(other) not in SCALARS
        if not field.exclude and not is_converted:
            parts.append((own, other))
    return parts


def _paired(sent: Any, got: Any, parts_of: Callable[[Any, Any], _Parts]) -> _Parts | None:
    """Pairs the keys of two mappings, or the items of two sets."""
    if len(sent) != len(got):
        return None
    left = {item: item for item in got}
    parts: list[tuple[Any, Any]] = []
    for item in sent:
        matches = [item] if item in left else (it for it in left if not first_change(item, it))
        try:
            parts += parts_of(item, left.pop(next(iter(matches))))
        except StopIteration:
            return None
    return parts


def _is_equal(sent: Any, got: Any) -> bool:
    if isinstance(sent, Enum) and isinstance(got, Enum):
        return sent is got
    if isinstance(sent, bool) != isinstance(got, bool):
        return False
    if isinstance(sent, time) and sent.tzinfo and sent.utcoffset() is None:
        return False
    if isinstance(sent, date | time) and isinstance(got, date | time):
        # A time zone comes back as its offset. `==` denies that match in the hour that a clock repeats.
        return sent.isoformat() == got.isoformat() or sent == got
    if type(sent) is not type(got):
        return (sent == got) is True
    if isinstance(sent, float | Decimal) and str(sent) == str(got):
        # NaN does not equal itself.
        return True
    equality: object = type(sent).__eq__
    # An array answers with another array.
    return equality is object.__eq__ or (sent == got) is not False
