"""Notices when `update` erases stored fields that the handle's type doesn't know."""

import json
from collections.abc import Iterator
from typing import Any

from ._codec import Codec
from ._core.loop import log

_MAX_NAMES = 20


class ErasedFields:
    """Logs the warning at most once for a handle and its fenced copies."""

    def __init__(self) -> None:
        self._has_warned = False

    def check(self, path: str, codec: Codec[Any], stored: bytes, written: bytes) -> None:
        """Compares the JSON that an update read with the JSON that it wrote."""
        if self._has_warned or not (missing := _fields(stored) - _fields(written)):
            return
        try:
            # A field that survives decoding is known to the type, so the caller removed it on purpose.
            missing -= _fields(json.dumps(codec.encode(codec.decode(json.loads(stored)))))
        except Exception as error:
            log.debug("can't tell which fields the type of %s knows: %r", path, error)
            return
        # The rest of a field's path can contain dictionary keys, which are user data and must not be logged.
        names = sorted({field[-1] for field in missing if not _is_inside(field, missing)})
        if names and not self._has_warned:
            self._has_warned = True
            log.warning(
                "`update` at %s erased stored fields that the handle's type doesn't have: %s%s. If a newer "
                "release of your application added them, see 'Changing a stored type' in the Python guide. "
                "This handle won't warn again.",
                path,
                ", ".join(map(repr, names[:_MAX_NAMES])),
                " and others" if len(names) > _MAX_NAMES else "",
            )


def _is_inside(field: tuple[str, ...], others: set[tuple[str, ...]]) -> bool:
    return any(field[:length] in others for length in range(1, len(field)))


def _fields(text: bytes | str) -> set[tuple[str, ...]]:
    return set(_paths(json.loads(text), ()))


def _paths(data: Any, parent: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yields the path of each field that isn't null. List positions are left out, because items can move."""
    if isinstance(data, dict):
        for name, item in data.items():
            if item is not None:
                yield (*parent, name)
            if isinstance(item, dict | list):
                yield from _paths(item, (*parent, name))
    elif isinstance(data, list):
        for item in data:
            if isinstance(item, dict | list):
                yield from _paths(item, parent)
