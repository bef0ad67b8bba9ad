"""Interprets the type annotations that a handle is given."""

import dataclasses
from collections.abc import Callable, Iterator
from functools import cache, lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, ClassVar, Final, TypeVar, Union, get_args, get_origin, get_type_hints

_QUALIFIERS = ("Final", "NotRequired", "ReadOnly", "Required")
"""These are recognized by name, because they may come from `typing` or from `typing_extensions`."""


def is_union(kind: Any) -> bool:
    return get_origin(kind) in (Union, UnionType)


def is_typed_dict(kind: Any) -> bool:
    # `typing.is_typeddict` doesn't recognize the class from `typing_extensions`.
    return isinstance(kind, type) and hasattr(kind, "__required_keys__")


def _is_ordinary_dataclass(kind: type) -> bool:
    """Returns whether a class is a dataclass and nothing else that has its own JSON form."""
    is_special = issubclass(kind, str | int | float | bytes | bytearray) or any(
        hasattr(kind, name) for name in ("model_dump", "model_validate_json", "__getattr__")
    )
    return type(kind) is type and dataclasses.is_dataclass(kind) and not is_special


# These caches are bounded, because an application can make new classes all the time.
is_ordinary_dataclass: Callable[[type], bool] = lru_cache(1024)(_is_ordinary_dataclass)
dataclass_fields: Callable[[type], tuple[dataclasses.Field[Any], ...]] = lru_cache(1024)(dataclasses.fields)


@cache
def hints(kind: Any) -> dict[str, Any]:
    """Returns the annotations of a class's fields."""
    found = get_type_hints(kind, include_extras=True)
    return {name: hint for name, hint in found.items() if (get_origin(hint) or hint) is not ClassVar}


@cache
def required_keys(kind: Any) -> frozenset[str]:
    """Returns the keys that a `TypedDict` requires.

    `__required_keys__` alone is wrong if the annotations are strings, as under `from __future__ import
    annotations`, because Python doesn't look for `Required` or `NotRequired` in them.
    """

    def is_required(name: str, hint: Any) -> bool:
        qualifier = _qualifier(hint)
        if qualifier in ("Required", "NotRequired"):
            return qualifier == "Required"
        if qualifier or get_origin(hint) is Annotated:
            return is_required(name, get_args(hint)[0])
        return name in kind.__required_keys__

    return frozenset(name for name, hint in hints(kind).items() if is_required(name, hint))


def _qualifier(kind: Any) -> str | None:
    name = getattr(get_origin(kind), "_name", None)
    return name if name in _QUALIFIERS else None


def bound(kind: Any, generic: Any, arguments: tuple[Any, ...]) -> Any:
    """Substitutes `arguments` for the type variables of the class or alias `generic` in `kind`."""
    if not arguments:
        return kind
    given = dict(zip(generic.__parameters__, arguments, strict=False))
    if isinstance(kind, TypeVar):
        return given.get(kind, kind)
    variables = getattr(kind, "__parameters__", ()) if get_origin(kind) else ()
    return kind[tuple(given.get(it, it) for it in variables)] if variables else kind


def meaning(kind: Any) -> Any:
    """Returns the underlying type of a type alias, or of a wrapper such as `Annotated` or `Final`."""
    origin = get_origin(kind) or kind
    if origin is Annotated or _qualifier(kind):
        return meaning(get_args(kind)[0])
    if kind is Final:
        return Any
    if isinstance(kind, dataclasses.InitVar):
        return meaning(kind.type)
    if type(origin).__name__ == "TypeAliasType":
        return meaning(bound(origin.__value__, origin, get_args(kind)))
    return NoneType if kind is None else kind


def choices(union: Any) -> Iterator[Any]:
    for kind in map(meaning, get_args(union)):
        yield from choices(kind) if is_union(kind) else [kind]


def reachable(kind: Any, seen: list[Any]) -> Iterator[Any]:
    """Yields a type and all the types that it contains."""
    if kind in seen:
        return
    seen.append(kind)
    yield (kind := meaning(kind))
    origin = get_origin(kind) or kind
    inner = list(get_args(kind))
    if hasattr(origin, "model_fields"):
        inner += [field.annotation for field in origin.model_fields.values()]
    elif _has_fields(origin):
        inner += hints(origin).values()
    for it in inner:
        yield from reachable(it, seen)


def field_names(kind: Any) -> set[str]:
    """Returns the names and aliases of all fields in a type, at any depth."""
    names: set[Any] = set()
    for origin in (get_origin(it) or it for it in reachable(kind, [])):
        if hasattr(origin, "model_fields"):
            for name, field in origin.model_fields.items():
                aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
                names.update(it for it in (name, *aliases) if isinstance(it, str))
        elif _has_fields(origin):
            names.update(hints(origin))
    return names


def _has_fields(kind: Any) -> bool:
    return isinstance(kind, type) and (
        dataclasses.is_dataclass(kind) or is_typed_dict(kind) or hasattr(kind, "_fields")
    )
