"""Checks whether a value is unchanged after being encoded and decoded again.

`==` isn't suitable for this. It distinguishes a tuple from a list, and treats `True` as equal to 1. Many
classes also don't define it, or compare only some of their fields.
"""

import dataclasses
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, time
from decimal import Decimal
from enum import Enum
from types import NoneType
from typing import Any

from ._annotations import dataclass_fields, is_ordinary_dataclass

SCALARS = frozenset({str, int, float, bool, NoneType})

_Parts = Iterable[tuple[Any, Any]]


def first_change(
    value: Any, copy: Any, plain_parts: Callable[[Any, Any], _Parts | None] | None = None
) -> tuple[Any, Any] | None:
    """Returns a part of `value` and its counterpart in `copy` that differ, or `None` if there is none.

    `plain_parts` is called for each pair that differs, and may return other pairs to compare instead.
    """
    pending = [(value, copy)]
    # A field that a constructor sets can refer back to its owner, so track the visited pairs. Storing each
    # pair keeps its objects alive, so that their IDs can't be reused.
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
        for part in parts:
            if part[0] is not part[1]:
                pending.append(part)
    return None


def _parts(sent: Any, got: Any) -> _Parts | None:
    """Returns the nested pairs that remain to be compared, or `None` if the two values already differ."""
    # A large value consists mostly of these types, so they skip the slower checks below.
    if (kind := type(sent)) is type(got):
        if kind is list:
            return zip(sent, got, strict=True) if len(sent) == len(got) else None
        if is_ordinary_dataclass(kind):
            return _attributes(sent, got, [it.name for it in dataclass_fields(kind) if it.init or it.compare])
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
        # pydantic doesn't convert a default, such as a string in a URL field, until the value is read back.
        # That conversion doesn't count as a change.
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
        # A time zone is read back as a fixed offset. During the hour that repeats when the clocks go back,
        # `==` reports such times as different, so also compare them as text.
        return sent.isoformat() == got.isoformat() or sent == got
    if type(sent) is not type(got):
        return (sent == got) is True
    if isinstance(sent, float | Decimal) and str(sent) == str(got):
        # Compare as text, because NaN doesn't equal itself.
        return True
    equality: object = type(sent).__eq__
    # Only an explicit `False` counts as a difference, because `==` on arrays returns another array.
    return equality is object.__eq__ or (sent == got) is not False
