"""`update` warns when it erases stored fields that the handle's type doesn't have."""

from dataclasses import asdict, dataclass, field
from typing import Any, TypedDict

import pydantic
import pytest

from atomix_client import Codec, Undecodable
from atomix_client.aio import Client


@dataclass
class Line:
    cents: int


@dataclass
class Order:
    lines: list[Line]
    by_user: dict[str, Line] = field(default_factory=dict)


class Typed(TypedDict):
    cents: int


class Model(pydantic.BaseModel):
    cents: int


class Preserving(pydantic.BaseModel, extra="allow"):
    cents: int


async def test_erased_fields_are_named_once_per_handle(
    atomix: Client, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    newer = {"cents": 1, "tax": {"rate": "secret"}}
    cases: list[tuple[Any, Any, str]] = [
        (Line, newer, "'tax'"),
        (Typed, newer, "'tax'"),
        (Model, newer, "'tax'"),
        (Codec(asdict, lambda data: Line(data.pop("cents"))), newer, "'tax'"),
        (Order, {"lines": [newer], "by_user": {"secret": {"cents": 1, "note": 0}}}, "'note', 'tax'"),
    ]
    for kind, stored, names in cases:
        caplog.clear()
        table = atomix.map(path, kind)
        for key in ("a", "b"):
            await atomix.map(path).put(key, stored)
            await table.update(key, lambda old: old)
        assert caplog.text.count(f"doesn't have: {names}.") == 1 and "secret" not in caplog.text
    caplog.clear()
    await atomix.value(f"{path}/value").set(newer)
    await atomix.value(f"{path}/value", Line).update(lambda _: Line(2))
    assert "'tax'" in caplog.text


async def test_preserving_rejecting_and_deliberate_removal_are_silent(
    atomix: Client, path: str, caplog: pytest.LogCaptureFixture
) -> None:
    cases: list[tuple[Any, Any, Any]] = [
        (Preserving, {"cents": 1, "tax": 2}, lambda old: old),
        (Order, {"lines": []}, lambda old: old),
        (Order, {"lines": [{"cents": 1}], "by_user": {"ada": {"cents": 1}}}, lambda _: Order([])),
        (None, {"cents": 1, "tax": 2}, lambda old: old.clear() or old),
    ]
    for kind, stored, change in cases:
        await atomix.value(path).set(stored)
        await atomix.value(path, kind).update(change)
    await atomix.value(path).set({"cents": 1, "tax": 2})
    with pytest.raises(Undecodable):
        await atomix.value(path, Codec(asdict, lambda data: Line(**data))).update(lambda _: Line(2))
    assert "erased" not in caplog.text
