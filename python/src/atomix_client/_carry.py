"""Lets a read-modify-write keep the parts of a stored value that it didn't touch.

Decoding a value and encoding it again loses the fields that the handle's type doesn't know, and details such
as nanoseconds or 32-bit floats. To restore them, we merge three versions: the *stored* JSON, the *known* part
of it that survives the round trip, and the *new* value.
"""

import dataclasses
import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Generic

from ._codec import Codec, V, decoded
from ._decoding import typed_dicts
from ._encoding import name_of, plain
from ._tagged import exact, fields_of, tag, untag, with_keys_of

_Path = tuple[str | int, ...]
_PROBE = {"\0probe": ["\0"]}
"""Data that no field's type can read without failing or producing a different value."""


def _text(data: Any) -> str:
    """Returns a text for comparisons, in which `1`, `1.0` and `True` differ but field order doesn't count."""
    return json.dumps(tag(data), sort_keys=True)


def _member(owner: Any, data: Any) -> Any:
    """Returns the Python objects that correspond to the fields or items of `data`, as far as we can tell."""
    if getattr(owner, "__pydantic_root_model__", False):
        owner = owner.root
    if isinstance(data, list):
        if isinstance(owner, set | frozenset):
            with suppress(TypeError):
                by_text = {_text(plain(item)): item for item in owner}
                return [by_text.get(_text(item)) for item in data]
        return owner if isinstance(owner, Sequence) and len(owner) == len(data) else [None] * len(data)
    if isinstance(owner, Mapping):
        with suppress(TypeError):
            return {name_of(key): item for key, item in owner.items()}
    fields = getattr(type(owner), "model_fields", {})
    names = {field.serialization_alias or name: name for name, field in fields.items()}
    return {name: getattr(owner, names.get(name, name), None) for name in data}


class _Node:
    """A part of an encoded value.

    `source` is the application's object, which identifies a list item. `copy` is what a reader would get,
    and its class identifies the variant of a union.
    """

    def __init__(self, data: Any, source: Any, copy: Any, classes: Mapping[int, tuple[Any, type]]) -> None:
        self.data = data
        self.source = source
        self.kind = classes[id(copy)][1] if id(copy) in classes else type(copy)
        self.fields: dict[str, _Node] = {}
        self.items: list[_Node] = []
        if isinstance(data, dict):
            sources, copies = _member(source, data), _member(copy, data)
            self.fields = {
                name: _Node(item, sources.get(name), copies.get(name), classes) for name, item in data.items()
            }
        elif isinstance(data, list):
            parts = zip(data, _member(source, data), _member(copy, data), strict=True)
            self.items = [_Node(*part, classes) for part in parts]


class Original(Generic[V]):
    """A value that was read in order to be changed and written back. `stored` is its tagged JSON."""

    def __init__(self, codec: Codec[V], stored: Any, path: str, key: str | None = None) -> None:
        self._codec = codec
        self._stored = stored
        self._classes: dict[int, tuple[Any, type]] = {}
        self._ignored: set[_Path] | None = None
        self._known: _Node | None = None
        self.value = self._decode(untag(stored), path, key)
        # Encode the value now, because the application may modify it in place. If the value can't be written
        # as it is, we can't tell which parts the application changes.
        with suppress(Exception):
            known = plain(codec.encode(self.value))
            if _text(known) != _text(exact(stored)):
                self._known = _Node(known, self.value, self.value, self._classes)

    def merged_with(self, value: Any, data: Any) -> Any:
        """Returns what to store for the new `value`, whose encoding is `data`."""
        if self._known is None:
            return data
        new = plain(data)
        try:
            copy = self._decode(plain(new), "", None)
        except Exception:
            # The value was written through a handle with another type.
            return data
        merged = self._merge(self._stored, self._known, _Node(new, value, copy, self._classes), ())
        # Whatever we restored must not change what the application itself reads.
        return merged if self._read_alike(untag(tag(merged)), new) else data

    def _decode(self, data: Any, path: str, key: str | None) -> V:
        token = typed_dicts.set(self._classes)
        try:
            return decoded(self._codec, data, path, key)
        finally:
            typed_dicts.reset(token)

    def _merge(self, stored: Any, known: _Node, new: _Node, path: _Path) -> Any:
        fields = fields_of(stored)
        if fields is not None and isinstance(known.data, dict) and isinstance(new.data, dict):
            if known.kind is not new.kind:
                return new.data
            return with_keys_of(stored, self._merge_fields(fields, known, new, path))
        if isinstance(stored, list) and isinstance(known.data, list) and isinstance(new.data, list):
            places = _aligned(stored, known)
            items = list(new.data)
            for index, old in _same_items(stored, places, known, new):
                place = places[old]
                items[index] = self._merge(stored[place], known.items[old], new.items[index], (*path, place))
            return items
        is_bytes = isinstance(untag(stored), bytes)
        is_converted = (fields is not None or isinstance(known.data, dict | list)) and not is_bytes
        if _text(known.data) == _text(new.data) and not is_converted:
            return exact(stored)
        if is_bytes and isinstance(known.data, list) and isinstance(new.data, list):
            with suppress(TypeError, ValueError):
                return bytes(new.data)
        return new.data

    def _merge_fields(self, stored: dict[str, Any], known: _Node, new: _Node, path: _Path) -> dict[str, Any]:
        fields = dict(new.data)
        for name, node in new.fields.items():
            if name in stored and name in known.fields:
                fields[name] = self._merge(stored[name], known.fields[name], node, (*path, name))
        if _may_be_another_variant(known, new):
            return fields
        for name, item in stored.items():
            if name in fields:
                continue
            if _is_assigned_field(new.source, name):
                with suppress(AttributeError, TypeError):
                    fields[name] = plain(getattr(new.source, name))
            elif name not in known.fields and (*path, name) in self._ignored_fields():
                fields[name] = exact(item)
        return fields

    def _ignored_fields(self) -> set[_Path]:
        """Returns the stored fields that the type ignores.

        A field can also be missing from the known part because the type reads it under a former name. To tell
        the two cases apart for any codec, we replace the field's content and see whether the result changes.
        """
        if self._ignored is None:
            assert self._known
            paths = list(_missing_fields(self._stored, self._known, ()))
            if not self._are_ignored(paths):
                by_name = defaultdict(list)
                for path in paths:
                    by_name[path[-1], len(path)].append(path)
                paths = [path for same in by_name.values() if self._are_ignored(same) for path in same]
            self._ignored = set(paths)
        return self._ignored

    def _are_ignored(self, paths: list[_Path]) -> bool:
        probed = untag(self._stored)
        for *steps, name in paths:
            parent = probed
            for step in steps:
                parent = parent[step]
            parent[name] = _PROBE
        return self._read_alike(probed, untag(self._stored))

    def _read_alike(self, data: Any, reference: Any) -> bool:
        def read(it: Any) -> Any:
            return plain(self._codec.encode(self._codec.decode(plain(it))))

        try:
            expected, found = read(reference), read(data)
            return _text(found) == _text(expected) or _agrees(found, expected, read(reference))
        except Exception:
            return False


def _agrees(found: Any, first: Any, second: Any) -> bool:
    """Compares `found` with two reads of one value, except where they differ, as a random default does."""
    if all(isinstance(it, dict) for it in (found, first, second)):
        has_same_names = found.keys() == first.keys() == second.keys()
        return has_same_names and all(_agrees(found[name], first[name], second[name]) for name in found)
    if all(isinstance(it, list) for it in (found, first, second)):
        return len(found) == len(first) == len(second) and all(map(_agrees, found, first, second))
    return _text(found) == _text(first) or _text(first) != _text(second)


def _may_be_another_variant(known: _Node, new: _Node) -> bool:
    """Returns whether an object without a class lost some fields and gained others."""
    is_classless = new.kind in (dict, type(None))
    old_names, new_names = known.fields.keys(), new.fields.keys()
    return is_classless and bool(old_names - new_names and new_names - old_names)


def _is_assigned_field(source: Any, name: str) -> bool:
    """Returns whether `name` is a field with `init=False`, which the encoding leaves out if it can."""
    fields = dataclasses.fields(source) if dataclasses.is_dataclass(source) else ()
    return any(field.name == name and not field.init for field in fields)


def _missing_fields(stored: Any, known: _Node, path: _Path) -> Iterator[_Path]:
    if (fields := fields_of(stored)) is not None and isinstance(known.data, dict):
        for name, item in fields.items():
            if name in known.fields:
                yield from _missing_fields(item, known.fields[name], (*path, name))
            else:
                yield (*path, name)
    elif isinstance(stored, list):
        for index, place in _aligned(stored, known).items():
            yield from _missing_fields(stored[place], known.items[index], (*path, place))


def _aligned(stored: list[Any], known: _Node) -> dict[int, int]:
    """Maps each known item to the position that it was read from. A set or a validator can reorder items."""
    if len(stored) != len(known.items):
        return {}

    def columns(items: list[Any]) -> list[dict[str, str]]:
        return [{k: _text(v) for k, v in it.items()} if isinstance(it, dict) else {} for it in items]

    before, after = columns(untag(stored)), columns(known.data)
    # Identify items by the fields that the round trip doesn't change.
    counts = [Counter(pair for row in rows for pair in row.items()) for rows in (before, after)]
    unstable = {name for name, _ in (counts[0] - counts[1]) + (counts[1] - counts[0])}
    old, new = (
        [frozenset(pair for pair in row.items() if pair[0] not in unstable) for row in rows]
        for rows in (before, after)
    )
    if old == new and not isinstance(known.source, set | frozenset):
        return {index: index for index in range(len(stored))}
    places, repeats = {key: place for place, key in enumerate(old)}, Counter(old)
    return {index: places[key] for index, key in enumerate(new) if repeats[key] == 1}


def _same_items(
    stored: list[Any], places: dict[int, int], known: _Node, new: _Node
) -> Iterator[tuple[int, int]]:
    """Yields the index of each new item that is certainly one of the known items, and that item's index."""
    by_identity = {
        id(item.source): index
        for index, item in enumerate(known.items)
        if index in places and item.source is not None and isinstance(item.data, dict | list)
    }
    found = {
        at: by_identity[id(it.source)] for at, it in enumerate(new.items) if id(it.source) in by_identity
    }
    yield from found.items()
    is_unchanged = _text(known.data) == _text(new.data) and all(at == old for at, old in found.items())
    taken = set(found.values())
    equals: dict[str, tuple[list[int], list[int]]] = defaultdict(lambda: ([], []))
    for index in sorted(places.keys() - taken):
        equals[_text(known.data[index])][0].append(index)
    for index, item in enumerate(new.data):
        if index not in found:
            equals[_text(item)][1].append(index)
    for olds, news in equals.values():
        are_alike = len({json.dumps(stored[places[old]], sort_keys=True) for old in olds}) == 1
        if (is_unchanged and olds == news) or (are_alike and len(news) <= len(olds)):
            yield from zip(news, olds, strict=False)
