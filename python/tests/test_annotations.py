"""A handle understands annotations in the ways that people write them, here as strings."""

from __future__ import annotations

from dataclasses import InitVar, dataclass, field
from datetime import datetime, time, timedelta, timezone
from typing import Annotated, Any, ClassVar, Final, TypedDict

import pytest
import typing_extensions
from typing_extensions import NotRequired, ReadOnly, Required

from atomix_client import Undecodable
from atomix_client._codec import codec_of


class Price(TypedDict):
    cents: int
    note: NotRequired[str]  # type: ignore[valid-type, unused-ignore]


class Offer(typing_extensions.TypedDict, total=False):
    cents: ReadOnly[Annotated[Required[int], "cents"]]
    note: str


@dataclass(frozen=True)
class Order:
    LIMIT: ClassVar[int] = 3
    id: Final[int]
    unit: InitVar[int] = 2
    currency: Final = "EUR"
    total: int = field(init=False)

    def __post_init__(self, unit: int) -> None:
        object.__setattr__(self, "total", self.id * unit)


@pytest.mark.parametrize("kind", [Price, Offer])
def test_only_required_keys_must_be_present(kind: Any) -> None:
    codec = codec_of(kind)
    for value in ({"cents": 1}, {"cents": 1, "note": "a"}):
        assert codec.decode(codec.encode(value)) == value
    for wrong in ({"note": "a"}, {"cents": 1, "note": 2}):
        with pytest.raises(Undecodable):
            codec.decode(wrong)


def test_a_field_without_init_is_stored_only_if_the_constructor_would_lose_it() -> None:
    codec = codec_of(Order)
    assert codec.encode(Order(1)) == {"id": 1, "currency": "EUR"}
    assert codec.encode(Order(1, 5)) == {"id": 1, "currency": "EUR", "total": 5}
    assert codec.decode({"id": 1, "total": 5, "LIMIT": 9}) == Order(1, 5)
    with pytest.raises(Undecodable, match="in `id`, expected int"):
        codec.decode({"id": "1"})


@pytest.mark.parametrize(
    ("text", "microsecond", "hours"),
    [
        ("2026-11-03T09:15:59.123456789Z", 123456, 0),
        ("2026-11-03t09:15:59.5z", 500000, 0),
        ("2026-11-03 09:15:59.1234-02:00", 123400, -2),
        ("2026-11-03T09:15:60+01:00", 999999, 1),
        ("2026-11-03T09:15:59Z", 0, 0),
    ],
)
def test_any_rfc_3339_timestamp_is_readable(text: str, microsecond: int, hours: int) -> None:
    zone = timezone(timedelta(hours=hours))
    assert codec_of(datetime).decode(text) == datetime(2026, 11, 3, 9, 15, 59, microsecond, zone)
    assert codec_of(time).decode(text[11:]) == time(9, 15, 59, microsecond, zone)
