"""Errors name keys, fields and types, but never quote a value."""

import enum
import pickle
import traceback
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

import pydantic
import pytest

from atomix_client import Client, Codec, Undecodable
from atomix_client._codec import codec_of
from tests.support.servers import WAIT

SECRET = "hunter2"
Color = enum.Enum("Color", "RED")


@dataclass
class Checked:
    token: str

    def __post_init__(self) -> None:
        raise AssertionError(self.token)


@dataclass
class Account:
    since: date


class Card(pydantic.BaseModel):
    kind: Literal["card"]


class Cash(pydantic.BaseModel):
    kind: Literal["cash"]


class Wallet(pydantic.BaseModel):
    region: str
    limits: dict[str, int]
    payment: Card | Cash = pydantic.Field(discriminator="kind")
    pin: str

    @pydantic.field_validator("pin")
    @classmethod
    def reject(cls, pin: str) -> str:
        raise ValueError(pin)


def everything_in(error: BaseException) -> str:
    assert error.__cause__ is None and error.__context__ is None
    return f"{error!r} {traceback.format_exception(error)} {pickle.dumps(error)!r}"


@pytest.mark.parametrize(
    ("kind", "data", "hint"),
    [
        *[(kind, SECRET, kind.__name__) for kind in (Color, UUID, Decimal, date, int)],
        (Color | date, SECRET, "; or "),
        (dict[int, str], {SECRET: ""}, "dictionary key"),
        (dict[str, list[Account]], {SECRET: [{"since": SECRET}]}, "`[][].since`"),
        (Account, {"other": SECRET}, "since"),
        (
            Wallet,
            {"limits": {SECRET: SECRET}, "payment": {"kind": SECRET}, "pin": SECRET},
            "`region` is missing",
        ),
    ],
)
def test_a_mismatch_is_explained_without_the_value(kind: Any, data: Any, hint: str) -> None:
    for convert, expected in ((codec_of(kind).decode, Undecodable), (codec_of(kind).encode, TypeError)):
        with pytest.raises(expected) as error:
            convert(data)
        assert hint in str(error.value) and SECRET not in everything_in(error.value)


@pytest.mark.parametrize("kind", [Checked, Codec(str, lambda data: int(data["token"]))])
def test_only_the_accessor_has_an_exception_of_the_application(kind: Any) -> None:
    with pytest.raises(Undecodable) as error:
        codec_of(kind).decode({"token": SECRET})
    assert SECRET in str(error.value.original) and SECRET not in everything_in(error.value)


def test_each_way_to_read_names_the_key(atomix: Client, path: str) -> None:
    atomix.map(path).put("acme", SECRET)
    table = atomix.map(path, date)
    with table.view() as view:
        for read in (
            lambda: table.get("acme"),
            lambda: list(table.items()),
            lambda: table.update("acme", lambda _: date.min),
            lambda: table.within(atomix.transaction()).get("acme"),
            lambda: table.watch(current_first=True).next(WAIT),
            lambda: view["acme"],
            view.copy,
        ):
            with pytest.raises(Undecodable, match=f'{path}, key "acme"') as error:
                read()
            assert SECRET not in everything_in(error.value)
    with pytest.raises(ValueError, match="surrogate") as invalid:
        atomix.map(path).put("acme", f"{SECRET}\ud800")
    assert SECRET not in everything_in(invalid.value)
