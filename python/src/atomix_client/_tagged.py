"""Tagged JSON, in which the HTTP API carries the values that plain JSON can't represent.

A *tag* is an object whose only key starts with `$`, such as `{"$bytes": "/wA="}`. In the rest of the package,
*data* is what `json.loads` returns, except that it can also contain `bytes`, infinity and NaN.
"""

import json
import math
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass
from functools import partial
from types import NoneType
from typing import Any

_LEAVES = frozenset({str, int, bool, NoneType})
"""The types that never need a tag."""
_FOREIGN_TAG = re.compile(rb'"\$(f32|some|map)"')
"""The tags of the types that Python may lack."""
_USER_FIELDS = frozenset({"key", "value", "old", "data", "read", "then", "result", "progress", "output"})
"""The fields of a response that can contain tags."""


@dataclass(frozen=True)
class Verbatim:
    """Tagged JSON to write back unchanged, for a type that Python lacks, such as a 32-bit float."""

    tagged: Any


@dataclass(frozen=True)
class Serialized:
    """A request's whole body, as `serialize` has returned it."""

    content: bytes
    is_tagged: bool


_encoder = partial(json.JSONEncoder, separators=(",", ":"), ensure_ascii=False, allow_nan=False)
# `json.dumps` would build a new encoder for every call.
_dumps = _encoder().encode
_dumps_with_lists = _encoder(default=lambda it: list(memoryview(it))).encode


def dumps(data: Any) -> str:
    """Returns plain JSON, in which bytes are a list of numbers. Keys always have this form."""
    return _dumps_with_lists(data)


def serialize(data: Any) -> tuple[bytes, bool]:
    """Returns a request's body, and whether it needs tags."""
    if isinstance(data, Serialized):
        return data.content, data.is_tagged
    try:
        text, is_tagged = _dumps(data), False
    except (TypeError, ValueError):
        text, is_tagged = None, True
    text = text or _dumps(tag(data))
    try:
        return text.encode(), is_tagged
    except UnicodeEncodeError:
        # Raise outside this block, because the original exception contains the whole text.
        pass
    raise ValueError("a string in the argument isn't valid Unicode, because it contains a lone surrogate")


def tag(data: Any) -> Any:
    """Converts data to tagged JSON."""
    if type(data) in _LEAVES:
        return data
    if isinstance(data, dict):
        fields = {name: tag(item) for name, item in data.items()}
        return {"$map": [list(pair) for pair in fields.items()]} if _tag_name(data) else fields
    if isinstance(data, list | tuple):
        return [tag(item) for item in data]
    if isinstance(data, bytes | bytearray):
        return {"$bytes": b64encode(data).decode()}
    if isinstance(data, float) and not math.isfinite(data):
        return {"$f64": "NaN" if math.isnan(data) else "inf" if data > 0 else "-inf"}
    return data.tagged if isinstance(data, Verbatim) else data


def untag(tagged: Any) -> Any:
    """Converts tagged JSON to data, which shares no dictionary or list with it."""
    if isinstance(tagged, list):
        return [item if type(item) in _LEAVES else untag(item) for item in tagged]
    if not isinstance(tagged, dict):
        return tagged
    if (fields := tagged if len(tagged) > 1 else fields_of(tagged)) is not None:
        return {name: item if type(item) in _LEAVES else untag(item) for name, item in fields.items()}
    [(name, content)] = tagged.items()
    if name == "$bytes":
        return b64decode(content)
    if name == "$int":
        return int(content)
    if name in ("$f32", "$f64"):
        # With a single NaN object, two reads of a value that contains NaN are equal.
        return math.nan if content == "NaN" else float(content)
    return untag(content)


def untag_response(body: Any) -> Any:
    """Converts the keys and values in a response, and leaves the API's own fields alone."""
    if isinstance(body, list):
        return [untag_response(item) for item in body]
    if not isinstance(body, dict):
        return body
    return {
        name: untag(item) if name in _USER_FIELDS else item if name == "headers" else untag_response(item)
        for name, item in body.items()
    }


def exact(tagged: Any) -> Any:
    """Converts tagged JSON to a form that `serialize` writes without changing any type."""
    if not isinstance(tagged, list | dict):
        return tagged
    if isinstance(tagged, list):
        return [exact(item) for item in tagged]
    if (fields := fields_of(tagged)) is not None:
        return with_keys_of(tagged, {name: exact(item) for name, item in fields.items()})
    return Verbatim(tagged) if _tag_name(tagged) in ("$f32", "$some") else untag(tagged)


def is_lossless(content: bytes) -> bool:
    """Returns `True` only if `untag` and `exact` give the same result for the text of some tagged JSON."""
    return not _FOREIGN_TAG.search(content)


def fields_of(tagged: Any) -> dict[str, Any] | None:
    """Returns the entries of a tagged object or map, or `None` for anything else. The values stay tagged."""
    if (name := _tag_name(tagged)) == "$map":
        return {_key_name(key): item for key, item in tagged["$map"]}
    return tagged if isinstance(tagged, dict) and not name else None


def with_keys_of(tagged: Any, fields: dict[str, Any]) -> Any:
    """Gives `fields` the key types of the stored map `tagged`, such as integers or tuples."""
    keys = {_key_name(key): key for key, _ in tagged["$map"]} if _tag_name(tagged) else {}
    are_strings = [isinstance(key, str) for key in keys.values()]
    if all(are_strings):
        return fields

    def key_of(name: str) -> Any:
        try:
            return keys[name] if name in keys else name if any(are_strings) else tag(json.loads(name))
        except ValueError:
            return name

    return Verbatim({"$map": [[key_of(name), tag(item)] for name, item in fields.items()]})


def _tag_name(tagged: Any) -> str | None:
    name = next(iter(tagged)) if isinstance(tagged, dict) and len(tagged) == 1 else None
    return name if isinstance(name, str) and name.startswith("$") else None


def _key_name(key: Any) -> str:
    """Returns the string that stands for a map's key in a JSON object."""
    if isinstance(key, str):
        return key
    return json.dumps(untag(key), separators=(",", ":"), ensure_ascii=False, default=list)
