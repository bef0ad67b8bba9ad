"""A read-modify-write keeps what it didn't touch, and never attaches it to something else."""

import json
import math
from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Any, Literal, TypedDict
from uuid import uuid4

import pydantic
import pytest

from atomix_client import Codec, NotDone
from atomix_client._carry import Original
from atomix_client._codec import codec_of
from atomix_client._tagged import serialize, tag, untag


@dataclass
class Line:
    cents: int


@dataclass
class Refund:
    cents: int
    kind: Literal["refund"] = "refund"


@dataclass
class Payment:
    kind: Literal["card", "cash"]


@dataclass(frozen=True)
class Label:
    name: str


@dataclass
class Order:
    best: Line | None = None
    by_user: dict[str, Line] = field(default_factory=dict)


@dataclass
class Sorted:
    lines: list[Line]

    def __post_init__(self) -> None:
        self.lines.sort(key=lambda line: line.cents)


@dataclass
class Doubled:
    cents: int
    twice: int = field(init=False)

    def __post_init__(self) -> None:
        self.twice = 2 * self.cents


@dataclass
class Traced:
    cents: int
    trace: str = field(default_factory=lambda: uuid4().hex)


@dataclass
class Plan:
    seats: int
    limit: float
    at: datetime
    digest: list[int]


class Card(TypedDict):
    kind: Literal["card"]


class Cash(TypedDict):
    kind: Literal["cash"]


class Renamed(pydantic.BaseModel):
    cents: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("cents", "price"))


class Migrated(pydantic.BaseModel):
    digits: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def convert(cls, data: Any) -> Any:
        return {"digits": data["card"][2:]} if "card" in data else data


class Sealed(pydantic.BaseModel):
    cents: int

    @pydantic.model_serializer
    def seal(self) -> dict[str, Any]:
        return {"cents": self.cents, "nonce": uuid4().hex}


class Sparse(pydantic.BaseModel):
    best: Renamed | None = Renamed(cents=0)

    @pydantic.model_serializer
    def without_defaults(self) -> dict[str, Any]:
        return {"best": {"cents": self.best.cents}} if self.best and self.best.cents else {}


class Basket(pydantic.BaseModel):
    all_lines: list[Renamed] = pydantic.Field(alias="allLines")
    limit: float = 0


def updated(kind: Any, stored: Any, change: Callable[[Any], Any]) -> Any:
    codec = codec_of(kind)
    original = Original(codec, stored, "/m")
    new = change(original.value)
    return tag(original.merged_with(new, codec.encode(new)))


def in_place(action: Callable[[Any], object]) -> Callable[[Any], Any]:
    return lambda old: (action(old), old)[1]


def line(cents: int, note: str | None = None) -> dict[str, Any]:
    return {"cents": cents} | ({"note": note} if note else {})


A, B = line(1, "a"), line(2, "b")
PLAN = {
    "seats": 1,
    "limit": {"$f32": "0.1"},
    "at": "2026-01-02T03:04:05.123456789Z",
    "digest": {"$bytes": "AQ=="},
}
RUST = {
    "a": {"$f64": "NaN"},
    "b": {"$some": None},
    "c": {"$map": [[[1, 2], {"$f32": "1.5"}]]},
    "d": [{"$f64": "-inf"}],
}
KEPT: list[tuple[Any, Any, Callable[[Any], Any], Any]] = [
    (Line, A, lambda _: Line(5), line(5, "a")),
    (Renamed, A, lambda _: Renamed(cents=5), line(5, "a")),
    (Codec(asdict, lambda data: Line(data.pop("cents"))), A, lambda _: Line(5), line(5, "a")),
    (Card | Cash, {"kind": "card", "x": 1}, lambda _: {"kind": "card"}, {"kind": "card", "x": 1}),
    (Payment, {"kind": "card", "x": 1}, lambda _: Payment("cash"), {"kind": "cash", "x": 1}),
    (Traced, A, lambda _: Traced(5, "t"), line(5, "a") | {"trace": "t"}),
    (Doubled, {"cents": 1, "twice": 2}, lambda _: Doubled(5), {"cents": 5, "twice": 10}),
    (
        Order,
        {"best": A, "by_user": {"x": B}},
        lambda old: replace(old, best=Line(5)),
        {"best": line(5, "a"), "by_user": {"x": B}},
    ),
    (list[Line], [A, B], lambda _: [Line(3), Line(2), Line(1)], [line(3), B, A]),
    (list[Line], [A, B], in_place(lambda old: setattr(old[0], "cents", 2)), [line(2, "a"), B]),
    (list[Line], [A, line(1, "b")], lambda old: old[1:], [line(1, "b")]),
    (list[Line], [A, line(1, "b")], lambda _: [Line(1), Line(1)], [A, line(1, "b")]),
    (list[Line], [A, line(1, "b")], lambda _: [Line(3), Line(1), Line(1)], [line(3), A, line(1, "b")]),
    (list[Line], [A, line(1, "b"), B], lambda old: old[::-1], [B, line(1, "b"), A]),
    (Sparse, {"best": line(0, "a")}, lambda old: old, {"best": line(0, "a")}),
    (Sorted, {"lines": [B, A]}, lambda old: Sorted(old.lines[:1]), {"lines": [A]}),
    (
        set[Label],
        [{"name": "z", "x": 1}, {"name": "a", "x": 2}],
        lambda old: old - {Label("z")},
        [{"name": "a", "x": 2}],
    ),
    (
        Basket,
        {"allLines": [A], "limit": {"$f64": "inf"}},
        in_place(lambda old: setattr(old.all_lines[0], "cents", 5)),
        {"allLines": [line(5, "a")], "limit": {"$f64": "inf"}},
    ),
    (Plan, PLAN, lambda old: replace(old, seats=2), PLAN | {"seats": 2}),
    (Plan, PLAN, lambda old: replace(old, digest=[2]), PLAN | {"digest": {"$bytes": "Ag=="}}),
    (None, RUST, lambda old: old | {"e": 1}, RUST | {"e": 1}),
    (Line, line(1) | RUST, lambda _: Line(5), line(5) | RUST),
    (dict[int, int], {"$map": [[7, 1]]}, lambda old: old | {8: 2}, {"$map": [[7, 1], [8, 2]]}),
    (dict[str, Line], {"x": A, "y": B}, lambda old: {"x": old["y"], "z": old["x"]}, {"x": B, "z": A}),
    (list[list[Line]], [[A, B]], lambda old: [[old[0].pop()], [old[0].pop()]], [[B], [A]]),
]
DROPPED: list[tuple[Any, Any, Callable[[Any], Any], Any]] = [
    (None, A, lambda old: {"cents": 1}, line(1)),
    (Order, {"best": A, "by_user": {"x": B}}, lambda _: Order(), {"best": None, "by_user": {}}),
    (Sparse, {"best": A}, lambda _: Sparse(best=None), {}),
    (Sparse, {"best": line(0)}, lambda _: Sparse(best=None), {}),
    (Line | Refund, A, lambda _: Refund(1), {"cents": 1, "kind": "refund"}),
    (Card | Cash, {"kind": "card", "x": 1}, lambda _: {"kind": "cash"}, {"kind": "cash"}),
    (Renamed, {"price": 0, "note": "a"}, lambda _: Renamed(cents=5), line(5, "a")),
    (list[Line], [A, B], lambda old: [Line(7), old[1]], [line(7), B]),
    (list[Line], [A], lambda old: [Line(1), *old], [line(1), A]),
    (
        set[datetime],
        ["2027-01-01T00:00:00Z", "2026-01-01T00:00:00Z"],
        lambda old: {min(old)},
        ["2026-01-01T00:00:00+00:00"],
    ),
    (None, {"limit": {"$f64": "inf"}}, lambda _: {"limit": None}, {"limit": None}),
    (dict[str, Line], {"x": A}, lambda old: {"x": Line(9), "y": old["x"]}, {"x": line(9), "y": A}),
    (Order, {"finest": A}, lambda old: old, {"best": None, "by_user": {}, "finest": A}),
    (Migrated, {"card": "1234", "note": "a"}, lambda old: old, {"digits": "34", "note": "a"}),
    (Doubled, line(1), in_place(lambda old: setattr(old, "cents", 5)), line(5)),
    (Doubled, line(1), in_place(lambda old: setattr(old, "twice", 5)), line(1) | {"twice": 5}),
]


@pytest.mark.parametrize(("kind", "stored", "change", "expected"), KEPT + DROPPED)
def test_an_update_writes(kind: Any, stored: Any, change: Callable[[Any], Any], expected: Any) -> None:
    assert updated(kind, stored, change) == expected


AS_DICT = Codec[Any](dict, lambda data: {name: data[name] for name in ("cents", "iou") if name in data})
UNCLEAR: list[tuple[Any, Any, Callable[[Any], Any]]] = [
    (list[Line], [A, line(1, "b")], lambda _: [Line(1)]),
    (list[Line], [A, line(1, "b"), line(2)], lambda _: [Line(1), Line(2), Line(1)]),
    (Sparse, {"best": A}, lambda _: Sparse()),
    (list[Sealed], [A], lambda _: [Sealed(cents=1)]),
    (set[Label], [{"name": "a", "note": 1}, {"name": "a", "note": 2}], lambda old: old),
    (AS_DICT, A, lambda _: {"iou": 1}),
]


@pytest.mark.parametrize(("kind", "stored", "change"), UNCLEAR)
def test_an_update_fails_if_a_field_has_no_certain_place(
    kind: Any, stored: Any, change: Callable[[Any], Any]
) -> None:
    with pytest.raises(NotDone, match=r"'note'.*`put`"):
        updated(kind, stored, change)


def test_an_unstable_encoding_keeps_unknown_fields() -> None:
    assert updated(Sealed, A, lambda _: Sealed(cents=5))["note"] == "a"
    assert updated(list[Sealed], [A], lambda old: [Sealed(cents=5), *old])[1]["note"] == "a"


def test_a_field_that_moved_into_ciphertext_is_not_kept() -> None:
    codec = Codec[Any](
        lambda it: {"secret": f"{uuid4()} {it}"}, lambda it: it.get("card") or it["secret"][37:]
    )
    assert updated(codec, {"card": "1234", "note": "a"}, lambda old: old).keys() == {"secret", "note"}


def test_a_random_default_is_stored_beside_unknown_fields() -> None:
    assert updated(Traced, A, lambda old: old).keys() == {"cents", "note", "trace"}


def test_tags_are_used_only_if_needed_and_never_confused_with_data() -> None:
    lookalike = {"$bytes": "AQ=="}
    assert serialize([lookalike, 1.0]) == (b'[{"$bytes":"AQ=="},1.0]', False)
    data = [lookalike, b"\x01", -math.inf, math.nan, {"$map": [], "other": {"$": b""}}]
    content, is_tagged = serialize(data)
    assert is_tagged and untag(json.loads(content)) == data
