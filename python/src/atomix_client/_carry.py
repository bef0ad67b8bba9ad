"""Lets a read-modify-write keep the parts of a stored value that it didn't touch.

Decoding a value and encoding it again loses the fields that the handle's type doesn't know, and details such
as nanoseconds or 32-bit floats. To restore them, we merge three versions: the *stored* JSON, the *known* part
of it that survives the round trip, and the *new* value.

A stored field is kept if the type ignores it when it reads the stored value, and the object around it is
still there. If we can't tell whether an ignored field still has a place, the write fails.
"""

import dataclasses
import json
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any, Generic, NamedTuple

from ._annotations import reachable
from ._codec import Codec, V, allows_none, decoded, is_untyped
from ._decoding import typed_dicts
from ._encoding import name_of, plain
from ._errors import NotDone
from ._round_trip import SCALARS
from ._tagged import exact, fields_of, tag, untag, with_keys_of

_Path = tuple[str | int, ...]
_PROBE = [{"\0probe": ["\0"]}]
"""Data that no field's type can read without failing or producing a different value."""
_sorted_json = json.JSONEncoder(sort_keys=True, allow_nan=False).encode


def _text(data: Any) -> str:
    """Returns a text for comparisons, in which `1`, `1.0` and `True` differ but field order doesn't count."""
    if type(data) is int:
        return str(data)
    # Most data needs no tags, and looking for them costs more than the encoding.
    try:
        if '"$' not in (text := _sorted_json(data)):
            return text
    except (TypeError, ValueError):
        pass
    return _sorted_json(tag(data))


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

    `source` is the application's object, which identifies the part even if it has moved. `copy` is what a
    reader would get, and its class identifies the variant of a union.
    """

    def __init__(self, data: Any, source: Any, copy: Any, classes: Mapping[int, tuple[Any, type]]) -> None:
        self.data = data
        self.source = source
        self.kind = classes[id(copy)][1] if id(copy) in classes else type(copy)
        self.fields: dict[str, _Node] = {}
        self.items: list[_Node] = []
        names = () if type(source) in SCALARS else _assigned_fields(type(source))
        self.assigned = {name: getattr(source, name, None) for name in names}
        if isinstance(data, dict):
            sources, copies = _member(source, data), _member(copy, data)
            self.fields = {
                name: _Node(item, sources.get(name), copies.get(name), classes) for name, item in data.items()
            }
        elif isinstance(data, list):
            parts = zip(data, _member(source, data), _member(copy, data), strict=True)
            self.items = [_Node(*part, classes) for part in parts]

    def containers(self) -> Iterator["_Node"]:
        if isinstance(self.data, dict | list):
            yield self
            for part in (*self.fields.values(), *self.items):
                yield from part.containers()


class _Place(NamedTuple):
    """A part of the value that was read."""

    stored: Any
    known: _Node
    path: _Path


class Original(Generic[V]):
    """A value that was read in order to be changed and written back.

    `stored` is its tagged JSON. A caller can save time by saying that `untag` loses none of its types.
    """

    def __init__(
        self, codec: Codec[V], stored: Any, path: str, key: str | None = None, *, is_lossless: bool = False
    ) -> None:
        self._codec = codec
        self._stored = stored
        self._classes: dict[int, tuple[Any, type]] = {}
        self._ignored: set[_Path] | None = None
        self._known: _Node | None = None
        self._places: dict[int, _Place] = {}
        """Where each of the application's objects was read from, by object ID."""
        self._present: set[int] = set()
        """The IDs of the objects in the new value."""
        self._carried: list[str] = []
        """The names of the ignored fields that the new value has received."""
        self.earlier: Original[Any] | None = None
        """The previous read of the same entry, whose objects the application may write back instead."""
        data = untag(stored)
        self.value = self._decode(data, path, key)
        # Unlike a custom codec, a built-in one leaves `data` alone, and encodes with `plain`.
        is_simple = is_lossless and codec._kind is not None
        if codec._kind is type(stored) and codec._kind in (str, int, bool):
            return
        if is_simple and is_untyped(codec):
            return
        # Encode the value now, because the application may modify it in place. If the value can't be written
        # as it is, we can't tell which parts the application changes.
        with suppress(Exception):
            has_assigned = any(map(_assigned_fields, reachable(codec._kind, [])))
            stored_text = _text(data if is_simple else exact(stored))
            # If nothing was lost, we don't need `encode` to check that the value can be read back.
            if is_simple and not has_assigned and _text(plain(self.value)) == stored_text:
                return
            known = plain(codec.encode(self.value))
            if has_assigned or _text(known) != stored_text:
                self._known = _Node(known, self.value, self.value, self._classes)
                for place in _places(_Place(stored, self._known, ())):
                    if place.known.source is not None:
                        self._places[id(place.known.source)] = place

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
        root = _Node(new, value, copy, self._classes)
        present = {id(node.source) for node in root.containers() if node.source is not None}
        read: Original[Any] | None = self
        while read and present.isdisjoint(read._places):
            read = read.earlier
        return (read or self)._merged(root, present)

    def _merged(self, new: _Node, present: set[int]) -> Any:
        assert self._known
        self._present = present
        self._drop_derived_fields(new)
        self._carried = []
        merged = self._merge(new, _Place(self._stored, self._known, ()))
        # Whatever we restored must not change what the application itself reads.
        if self._read_alike(untag(tag(merged)), new.data):
            return merged
        if self._carried:
            raise _undecided(self._carried[0])
        return new.data

    def _drop_derived_fields(self, new: _Node) -> None:
        """Leaves out `init=False` fields that weren't stored or assigned, so that readers compute them."""
        for node in new.containers():
            if node.assigned and (place := self._places.get(id(node.source))):
                for name, item in place.known.assigned.items():
                    is_stored = name in (fields_of(place.stored) or ())
                    if not is_stored and _is_same(node.assigned[name], item):
                        node.data.pop(name, None)
                        node.fields.pop(name, None)

    def _decode(self, data: Any, path: str, key: str | None) -> V:
        token = typed_dicts.set(self._classes)
        try:
            return decoded(self._codec, data, path, key)
        finally:
            typed_dicts.reset(token)

    def _merge(self, new: _Node, former: _Place | None) -> Any:
        """Merges one part. `former` is what was in its position, which counts unless that has moved."""
        place = self._places.get(id(new.source)) if isinstance(new.data, dict | list) else None
        if place is None and former and id(former.known.source) not in self._present:
            place = former
        if isinstance(new.data, dict) and not (place and _is_same_variant(place, new)):
            return {name: self._merge(node, None) for name, node in new.fields.items()}
        if place is None:
            return [self._merge(item, None) for item in new.items] if new.items else new.data
        stored, known, _ = place
        if isinstance(new.data, dict):
            return with_keys_of(stored, self._merge_fields(place, new))
        if isinstance(stored, list) and isinstance(known.data, list) and isinstance(new.data, list):
            same = self._equal_items(place, new)
            return [self._merge(item, same.get(at)) for at, item in enumerate(new.items)]
        fields = fields_of(stored)
        is_bytes = isinstance(untag(stored), bytes)
        is_converted = (fields is not None or isinstance(known.data, dict | list)) and not is_bytes
        if _text(known.data) == _text(new.data) and not is_converted:
            return exact(stored)
        if is_bytes and isinstance(known.data, list) and isinstance(new.data, list):
            with suppress(TypeError, ValueError):
                return bytes(new.data)
        return new.data

    def _merge_fields(self, place: _Place, new: _Node) -> dict[str, Any]:
        stored, known, formers = fields_of(place.stored) or {}, place.known, _fields(place)
        fields = {name: self._merge(node, formers.get(name)) for name, node in new.fields.items()}
        for name, item in stored.items():
            if name in fields:
                continue
            if name in new.assigned:
                with suppress(TypeError):
                    fields[name] = plain(new.assigned[name])
            elif name not in known.fields and (*place.path, name) in self._ignored_fields():
                if _may_be_another_variant(known, new):
                    raise _undecided(name)
                fields[name] = exact(item)
                self._carried.append(name)
            elif fields_of(item) and _is_left_out(new, name):
                if name in known.fields:
                    self._check_nothing_ignored(place, {(*place.path, name)})
                elif any(self._are_ignored([path]) for path in _paths(item, (*place.path, name))):
                    fields[name] = exact(item)
                    self._carried.append(name)
        return fields

    def _equal_items(self, place: _Place, new: _Node) -> dict[int, _Place]:
        """Finds the old item that each new one is a copy of, by index. Other items are found by identity."""
        items = _items(place)
        same: dict[int, _Place] = {}
        equals: dict[str, tuple[list[_Place], list[int]]] = defaultdict(lambda: ([], []))
        for old in items.values():
            if id(old.known.source) not in self._present:
                equals[_text(old.known.data)][0].append(old)
        for index, item in enumerate(new.items):
            if id(item.source) not in self._places:
                equals[_text(item.data)][1].append(index)
        has_new_item = not all(olds for olds, _ in equals.values())
        moved = _moved(place.known, new) if any(len(olds) > 1 for olds, _ in equals.values()) else set()
        unclear: set[_Path] = set()
        for text, (olds, indexes) in equals.items():
            are_alike = len({json.dumps(old.stored, sort_keys=True) for old in olds}) == 1
            # An item with an unstable encoding looks like a new one even if it is unchanged.
            may_be_unchanged = (
                has_new_item and olds and olds[0].known.fields and text not in self._stable_parts
            )
            are_in_order = len(indexes) == len(olds) and text not in moved
            if are_in_order or (are_alike and 0 < len(indexes) <= len(olds)):
                same.update(zip(indexes, olds, strict=False))
            elif indexes or may_be_unchanged:
                unclear.update(old.path for old in olds)
        if len(items) < len(place.stored) and has_new_item:
            traced = {old.path for old in items.values()}
            unclear |= {(*place.path, at) for at in range(len(place.stored))} - traced
        self._check_nothing_ignored(place, unclear)
        return same

    def _check_nothing_ignored(self, place: _Place, parts: set[_Path]) -> None:
        """Fails if the type ignores a field inside one of these parts of `place`."""
        for path in self._ignored_fields() if parts else ():
            if path[: len(place.path) + 1] in parts:
                raise _undecided(str(path[-1]))

    @cached_property
    def _stable_parts(self) -> set[str]:
        """The texts of the objects in a second read. An object with a nonce or a random default isn't one."""
        again = _Node(self._read(untag(self._stored)), None, None, {})
        return {_text(node.data) for node in again.containers()}

    def _ignored_fields(self) -> set[_Path]:
        """Returns the stored fields that the type ignores.

        A field can also be missing from the known part because the type reads it under a former name. To tell
        the two cases apart for any codec, we replace the field's content and see whether the result changes.
        """
        if self._ignored is None:
            assert self._known
            paths = [
                path for place in _places(_Place(self._stored, self._known, ())) for path in _missing(place)
            ]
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

    def _read(self, data: Any) -> Any:
        return plain(self._codec.encode(self._codec.decode(plain(data))))

    def _read_alike(self, data: Any, reference: Any) -> bool:
        try:
            expected, found = self._read(reference), self._read(data)
            if _text(found) == _text(expected):
                return True
            return _agrees(found, expected, self._read(reference)) and not self._hides_change(data, reference)
        except Exception:
            return False

    def _hides_change(self, data: Any, reference: Any) -> bool:
        """Compares the decoded objects, which reveal a difference that ciphertext would hide."""
        with suppress(Exception):
            found, first, second = (self._codec.decode(plain(it)) for it in (data, reference, reference))
            return bool(first == second != found)
        return False


def apply_change(codec: Codec[V], old: Original[V] | None, change: Callable[[V | None], V]) -> tuple[V, bool]:
    """Calls the function of an `update`. Returns its result, and whether there is anything to write."""
    value = change(old.value if old else None)
    is_harmless = old is None or old.value is None
    if value is None and not (allows_none(codec) or (is_harmless and is_untyped(codec))):
        raise TypeError(
            "the function that you passed to `update` returned None: it must return the new value, even "
            "if it modifies the old one in place (to store None, give the handle a type that allows it)"
        )
    return value, value is not None or old is not None


def _undecided(name: str) -> NotDone:
    return NotDone(
        f"can't tell whether the new value should keep the unknown field {name[:200]!r}: use `put` or `set` "
        "to replace the whole value (in a transaction, first `remove` the entry or `clear` the value)"
    )


def _agrees(found: Any, first: Any, second: Any) -> bool:
    """Compares `found` with two reads of one value, except where they differ, as a random default does."""
    if all(isinstance(it, dict) for it in (found, first, second)):
        has_same_names = found.keys() == first.keys() == second.keys()
        return has_same_names and all(_agrees(found[name], first[name], second[name]) for name in found)
    if all(isinstance(it, list) for it in (found, first, second)):
        return len(found) == len(first) == len(second) and all(map(_agrees, found, first, second))
    return _text(found) == _text(first) or _text(first) != _text(second)


def _moved(known: _Node, new: _Node) -> set[str]:
    """Returns the texts of the known items that may have traded places with an equal one.

    There are none if the application only inserted items, or only removed some.
    """
    before, after = ([_text(item.data) for item in node.items] for node in (known, new))
    shorter, longer = sorted((before, after), key=len)
    rest = iter(longer)
    if all(text in rest for text in shorter):
        return set()
    return {text for at, text in enumerate(before) if after[at : at + 1] != [text]}


def _paths(stored: Any, path: _Path) -> Iterator[_Path]:
    """Yields the fields of an object, and those of the objects that it contains."""
    for name, item in (fields_of(stored) or {}).items():
        yield (*path, name)
        yield from _paths(item, (*path, name))


def _is_left_out(owner: _Node, name: str) -> bool:
    """Returns whether a field that the encoding lacks still has an object, such as one with its defaults."""
    member = _member(owner.source, {name: None}).get(name)
    return member is not None and not isinstance(member, Collection)


def _may_be_another_variant(known: _Node, new: _Node) -> bool:
    """Returns whether an object without a class lost some fields and gained others."""
    is_classless = new.kind in (dict, type(None))
    old_names, new_names = known.fields.keys(), new.fields.keys()
    return is_classless and bool(old_names - new_names and new_names - old_names)


def _is_same_variant(place: _Place, new: _Node) -> bool:
    is_object = fields_of(place.stored) is not None and isinstance(place.known.data, dict)
    return is_object and place.known.kind is new.kind


def _is_same(now: Any, before: Any) -> bool:
    """Returns whether an attribute is certainly unchanged. A mutable one may have changed in place."""
    return now is before and isinstance(now, Hashable)


def _assigned_fields(kind: Any) -> list[str]:
    """Returns the fields with `init=False`, which the encoding leaves out if it can."""
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    return [field.name for field in fields if not field.init]


def _fields(place: _Place) -> dict[str, _Place]:
    stored, known = fields_of(place.stored) or {}, place.known.fields
    return {name: _Place(stored[name], known[name], (*place.path, name)) for name in known if name in stored}


def _items(place: _Place) -> dict[int, _Place]:
    stored, known, path = place
    if not (isinstance(stored, list) and isinstance(known.data, list)):
        return {}
    return {
        at: _Place(stored[old], known.items[at], (*path, old)) for at, old in _aligned(stored, known).items()
    }


def _places(place: _Place) -> Iterator[_Place]:
    """Yields an object or list, and all those that it contains."""
    if isinstance(place.known.data, dict | list):
        yield place
        for part in (*_fields(place).values(), *_items(place).values()):
            yield from _places(part)


def _missing(place: _Place) -> Iterator[_Path]:
    """Yields the stored fields that an object's known part lacks, or those of a list's untraced items."""
    stored, known, path = place
    if isinstance(known.data, dict):
        yield from ((*path, name) for name in (fields_of(stored) or {}).keys() - known.fields.keys())
    elif isinstance(stored, list):
        names = {name for item in known.items for name in item.fields}
        for at in set(range(len(stored))) - set(_aligned(stored, known).values()):
            yield from ((*path, at, name) for name in (fields_of(stored[at]) or {}).keys() - names)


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
