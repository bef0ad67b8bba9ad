"""Stores the types that 0.1.5 added. `ATOMIX_URL` names a server, and the argument is an unused path."""

import sys
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Annotated, Any, Generic, Literal, TypeVar

from typing_extensions import TypeAliasType

from atomix_client import Client

AT = sys.argv[1]
WAIT = 60
T = TypeVar("T")


@dataclass
class Crate(Generic[T]):
    content: T


@dataclass
class Arrival:
    ship: str


@dataclass
class Departure:
    ship: str


@dataclass
class Docked:
    ship: str
    kind: Literal["docked"] = "docked"


@dataclass
class Sailed:
    ship: str
    kind: Literal["sailed"] = "sailed"


# This is what the `type` statement of Python 3.12 creates.
Event = TypeAliasType("Event", Docked | Sailed)

ENCODINGS: list[tuple[Any, object, object]] = [
    (timedelta, timedelta(seconds=90, microseconds=5), {"secs": 90, "nanos": 5000}),
    (Event, Sailed("ferry"), {"ship": "ferry", "kind": "sailed"}),
    (Annotated[date, "arrival"], date(2027, 1, 2), "2027-01-02"),
    (Crate[date], Crate(date(2027, 1, 2)), {"content": "2027-01-02"}),
    (dict[bool, int], {True: 1}, {"true": 1}),
]
"""The type of a handle, a value, and the JSON that the cluster stores for it."""


def main(atomix: Client) -> None:
    for number, (kind, value, stored) in enumerate(ENCODINGS):
        path = f"{AT}/value-{number}"
        atomix.value(path, kind).set(value)
        assert atomix.value(path, kind).get() == value, kind
        assert atomix.value(path).get() == stored, kind

    # A reader couldn't tell these two classes apart, so the second one is rejected.
    movements: Any = atomix.value(f"{AT}/movement", Arrival | Departure)
    try:
        movements.set(Departure("ferry"))
    except TypeError:
        assert movements.get() is None
    else:
        raise AssertionError("the value would be read back as an Arrival")


if __name__ == "__main__":
    with Client(timeout=WAIT, session_timeout=WAIT) as client:
        main(client)
