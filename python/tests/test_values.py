"""A typed handle either rejects a value, or stores it so that every reader gets the same value back."""

import enum
import json
import operator
import sys
import threading
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from pathlib import Path
from random import Random
from types import GenericAlias, NoneType
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar
from uuid import UUID

import pydantic
import pytest
from typing_extensions import TypeAliasType

from atomix_client import Client, Value
from atomix_client._codec import codec_of
from atomix_client._tagged import dumps, tag, untag

T = TypeVar("T")
Id = NewType("Id", int)
Level = enum.IntEnum("Level", "LOW HIGH")
Size = enum.IntEnum("Size", "SMALL LARGE")


@dataclass(eq=False)
class Erase:
    account: int


class Suspend(Erase):
    pass


@dataclass
class Tagged:
    account: int
    tag: Literal["tagged"] = "tagged"


@dataclass
class Box(Generic[T]):
    items: list[T]


@dataclass
class Doubling:
    number: int = field(compare=False)

    def __post_init__(self) -> None:
        self.number *= 2


@dataclass
class Derived:
    count: int = field(init=False, default=0)
    lock: object = field(init=False, default_factory=threading.Lock, repr=False)
    root: object = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self.root = self

    def counted(self) -> "Derived":
        self.count += 1
        return self

    def locked(self) -> "Derived":
        self.lock = threading.RLock(), 1
        return self


class Row(TypedDict):
    x: int


class Left(NamedTuple):
    x: int


class Right(NamedTuple):
    x: int


class Model(pydantic.BaseModel, Generic[T]):
    content: T
    cache: object = pydantic.Field(default_factory=list, exclude=True)


class Folding(tzinfo):
    """A zone in the hour that its clocks repeat."""

    def utcoffset(self, at: datetime | None) -> timedelta | None:
        return timedelta(hours=-at.fold) if at else None

    def dst(self, at: datetime | None) -> None:
        return None

    def tzname(self, at: datetime | None) -> None:
        return None


Command = TypeAliasType("Command", Erase | Tagged)
Many = TypeAliasType("Many", list[T], type_params=(T,))


def stored(kind: Any, value: Any) -> Any:
    return codec_of(kind).decode(untag(json.loads(dumps(tag(codec_of(kind).encode(value))))))


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Erase | Suspend, Suspend(7)),
        (set[Erase], {Suspend(7)}),
        (Left | Right, Right(1)),
        (Level | Size, Size.SMALL),
        (datetime, date(2020, 1, 2)),
        (time, time(1, tzinfo=Folding())),
        (float, 2**53 + 1),
        (Literal[1], True),
        (set[int], [1, 1]),
        (Erase, {"account": 7, "lost": 1}),
        (list[Erase | Suspend], [{"account": 7}]),
        (Row, {"x": 1, "y": 2}),
        (dict[str, Any], {"id": UUID(int=0)}),
        (dict[int | str, int], {1: 1}),
        (None, {1: 1, "1": 2}),
        (Doubling, Doubling(1)),
        (Derived, Derived().locked()),
        (Model[pydantic.SecretStr], Model[pydantic.SecretStr](content=pydantic.SecretStr("a"))),
        (Model[Erase], Model[Erase](content=Suspend(7))),
    ],
)
def test_a_value_that_would_change_is_refused(kind: Any, value: Any) -> None:
    with pytest.raises(TypeError, match=r"read back|same text"):
        codec_of(kind).encode(value)


@pytest.mark.parametrize(
    ("kind", "value", "read"),
    [
        (list[float], (1, 2), [1.0, 2.0]),
        (tuple[int, None], [Level.LOW, None], (1, None)),
        (Left, (1,), Left(1)),
        (UUID | None, str(UUID(int=1)), UUID(int=1)),
        (Size, Size.SMALL.value, Size.SMALL),
        (Box[date], {"items": ["0001-01-01"]}, Box([date.min])),
        (Model[int], {"content": 1}, Model[int](content=1)),
        (set[int], [2, 1], {1, 2}),
        (bytes, bytearray(b"a"), b"a"),
        (set[Erase], frozenset({Erase(7)}), {Erase(7)}),
        (dict[str, Any], OrderedDict(a=(1,)), {"a": [1]}),
        (None, {1: Erase(7)}, {"1": {"account": 7}}),
        (Derived, Derived(), Derived()),
        (Derived, Derived().counted(), Derived().counted()),
        (Model[int], Model(content=1, cache=2), Model[int](content=1)),
        (datetime, datetime(2020, 1, 2, tzinfo=Folding()), datetime(2020, 1, 2, tzinfo=timezone.utc)),
        (Row | Annotated[int, "cents"], 1, 1),
        (Suspend | Command, Tagged(7), Tagged(7)),
        (Many[Box[Left]], [Box([Left(1)])], [Box([Left(1)])]),
    ],
)
def test_an_equivalent_value_is_accepted(kind: Any, value: Any, read: Any) -> None:
    assert repr(stored(kind, value)) == repr(read)


def test_stored_values_stay_readable() -> None:
    assert type(codec_of(Erase | Suspend).decode({"account": 7, "later": 1})) is Erase
    assert repr(codec_of(Box[int]).decode({"items": ["a"]})) == "Box(items=['a'])"


def test_a_timedelta_is_a_duration_of_rust() -> None:
    assert codec_of(timedelta).encode(timedelta(days=1, microseconds=2)) == {"secs": 86400, "nanos": 2000}


def test_an_alias_gives_a_handle_its_type() -> None:
    command: Value[Command] = Client("http://unused.invalid").value("/v", Command)
    with pytest.raises(TypeError, match="Suspend in the argument would be read back as Erase"):
        command.set(Suspend(7))
    if sys.version_info >= (3, 12):
        names: dict[str, Any] = {}
        exec("type Tree[T] = T | list[Tree[T]]", names)
        assert stored(names["Tree"][date], [date.min, [date.max]]) == [date.min, [date.max]]


KEYS: dict[Any, list[Any]] = {
    str: ["", "1", "null", "0001-01-01", "é\n"],
    int: [0, 1, -(2**63) - 1],
    float: [0.5, 1.0, 1e300],
    bool: [True, False],
    NoneType: [None],
    Id: [7],
    Level: list(Level),
    date: [date.min],
    datetime: [datetime.max, datetime(2020, 1, 2, tzinfo=timezone.utc)],
    Decimal: [Decimal("1.10"), Decimal("NaN")],
    UUID: [UUID(int=1)],
    Path: [Path("1")],
}
LEAVES: dict[Any, list[Any]] = KEYS | {
    bytes: [b"", b"\x01"],
    timedelta: [timedelta.min, timedelta.max, timedelta(microseconds=-1)],
    Size: list(Size),
    Left: [Left(1)],
    Right: [Right(1)],
    Erase: [Erase(7)],
    Suspend: [Suspend(7)],
}


def random_type(random: Random, depth: int, has_unions: bool) -> tuple[Any, Callable[[], Any]]:
    """Returns a type, and a source of its values."""
    if depth == 0:
        leaf = random.choice(list(LEAVES))
        return leaf, lambda: random.choice(LEAVES[leaf])
    kind, make = random_type(random, depth - 1, has_unions)
    match random.randrange(7 if has_unions else 3):
        case 0:
            return GenericAlias(list, kind), lambda: [make() for _ in range(random.randrange(3))]
        case 1:
            key = random.choice(list(KEYS))
            return GenericAlias(dict, (key, kind)), lambda: {it: make() for it in KEYS[key]}
        case 2:
            record = make_dataclass(f"Record{random.getrandbits(32)}", [("x", kind)], eq=False)
            return record, lambda: record(make())
        case _:
            other, make_other = random_type(random, depth - 1, has_unions)
            return operator.or_(kind, other), lambda: random.choice([make, make_other])()


def shape(value: Any) -> Any:
    """The reference for sameness. A number may change its class, and a list may gain names."""
    if isinstance(value, dict):
        return [(shape(key), shape(item)) for key, item in value.items()]
    if isinstance(value, list | tuple):
        return tuple(map(shape, value))
    if hasattr(value, "__dataclass_fields__"):
        return type(value), shape(vars(value))
    return value if isinstance(value, int | float) and not isinstance(value, bool) else repr(value)


@pytest.mark.parametrize("has_unions", [False, True])
def test_exactly_the_values_that_would_change_are_refused(has_unions: bool, seeds: int = 500) -> None:
    refused = 0
    for seed in range(seeds):
        kind, make = random_type(Random(seed), seed % 4, has_unions)
        value = make()
        unchecked = codec_of(kind).decode(stored(None, value))
        try:
            assert shape(stored(kind, value)) == shape(value), f"seed {seed}"
        except TypeError:
            refused += 1
            assert repr(unchecked) != repr(value), f"seed {seed}"
    assert bool(refused) == has_unions


def test_a_key_of_a_map_of_texts_may_stand_for_its_text(atomix: Client, path: str) -> None:
    table: Any = atomix.map(path)
    table.put(UUID(int=1), 7)
    assert table.get(UUID(int=1)) == table.get(str(UUID(int=1))) == 7
