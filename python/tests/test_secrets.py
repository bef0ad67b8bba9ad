"""Errors name keys, fields and types, but never quote a value. A secret is never stored as its mask."""

import enum
import pickle
import traceback
from collections.abc import Callable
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


class Pin(pydantic.Secret[int]):
    def _display(self) -> str:
        return "####"


class Partner(pydantic.BaseModel, extra="allow"):
    key: pydantic.SecretStr | None = None
    blob: pydantic.SecretBytes | None = None
    pin: Pin | None = None
    other: Any = None
    hidden: pydantic.SecretStr | None = pydantic.Field(default=None, exclude=True)


class Revealing(pydantic.BaseModel):
    key: pydantic.SecretStr
    note: str = ""

    @pydantic.field_serializer("key", when_used="json")
    def reveal(self, key: pydantic.SecretStr) -> str:
        return key.get_secret_value()


@dataclass
class Contract:
    partner: Partner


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


@pytest.mark.parametrize(
    "value",
    [
        Partner(key=pydantic.SecretStr(SECRET)),
        Partner(blob=pydantic.SecretBytes(SECRET.encode())),
        Partner(pin=Pin(1234)),
        Partner(other={"keys": [pydantic.SecretStr(SECRET)]}),
        Partner(other=Contract(Partner(key=pydantic.SecretStr(SECRET)))),
        Partner.model_validate({"extra": pydantic.SecretStr(SECRET)}),
        pydantic.RootModel[pydantic.SecretStr](pydantic.SecretStr(SECRET)),
        {"contracts": [Contract(Partner(key=pydantic.SecretStr(SECRET)))]},
    ],
)
def test_a_masked_secret_is_not_written(atomix: Client, path: str, value: Any) -> None:
    writes: list[Callable[[], object]] = [
        lambda: atomix.map(path).put("a", value),
        lambda: atomix.map(path).update("a", lambda _: value),
        lambda: atomix.map(path).within(atomix.transaction()).put("a", value),
        lambda: atomix.task_queue(path).submit(value),
        lambda: atomix.topic(path).publish(value),
    ]
    for write in writes:
        with pytest.raises(TypeError, match="field_serializer") as error:
            write()
        assert SECRET not in everything_in(error.value)


def test_a_secret_that_is_not_masked_is_written() -> None:
    secret, stars = pydantic.SecretStr(SECRET), "*" * 20
    for kind in (None, Revealing):
        assert codec_of(kind).encode(Revealing(key=secret, note=stars)) == {"key": SECRET, "note": stars}
    assert codec_of(None).encode(Partner(key=pydantic.SecretStr(""), hidden=secret))["key"] == ""
    plain: Any = {"partner": {"key": SECRET}}
    assert codec_of(Contract).encode(plain) == plain
