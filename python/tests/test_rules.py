"""Unit tests for the logic that doesn't need a server."""

import enum
import json
import pickle
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import pydantic
import pytest
from typing_extensions import assert_type

from atomix_client import (
    Client,
    Codec,
    Denied,
    Fenced,
    Map,
    NotDone,
    ResultLost,
    Unavailable,
    Undecodable,
    Unknown,
)
from atomix_client._codec import codec_of
from atomix_client._core.holding import Holding
from atomix_client._core.map_feed import Entry, MapFeed
from atomix_client._core.outage import Outage
from atomix_client._core.request import Reply, Request
from atomix_client._core.settings import parse_urls
from atomix_client._core.synced_feed import SYNCED, SyncedFeed
from atomix_client._core.view_feed import ViewFeed
from atomix_client._tagged import dumps
from atomix_client._time import now
from tests.soak.bugs import BUGS, copy_package

UNUSED = "http://unused.invalid"


class Colour(enum.Enum):
    RED = "Red"


class Model(pydantic.BaseModel):
    at: datetime


class Row(TypedDict):
    colour: Colour


class Point(NamedTuple):
    x: int


@dataclass
class Tree:
    children: "list[Tree]"
    weight: float | None = None


@pytest.mark.parametrize(
    ("kind", "value", "text"),
    [
        (Tree, Tree([Tree([], 0.5)]), '{"children":[{"children":[],"weight":0.5}],"weight":null}'),
        (
            list[Model],
            [Model(at=datetime(2020, 1, 2, tzinfo=timezone.utc))],
            '[{"at":"2020-01-02T00:00:00Z"}]',
        ),
        (Row, {"colour": Colour.RED}, '{"colour":"Red"}'),
        (dict[int, bytes], {1: b"a"}, '{"1":[97]}'),
        (tuple[Point, set[Literal["a"]]], (Point(1), {"a"}), '[[1],["a"]]'),
        (UUID, UUID(int=0), '"00000000-0000-0000-0000-000000000000"'),
        (Codec(str, complex), 1j, '"1j"'),
    ],
)
def test_values_have_the_json_of_serde(kind: Any, value: Any, text: str) -> None:
    assert dumps(codec_of(kind).encode(value)) == text
    assert codec_of(kind).decode(json.loads(text)) == value


@pytest.mark.parametrize(("kind", "data"), [(int, True), (str, 7), (Tree, {}), (Row, {}), (list[int], "1")])
def test_another_type_is_refused_both_ways(kind: Any, data: Any) -> None:
    with pytest.raises(TypeError):
        codec_of(kind).encode(data)
    with pytest.raises(Undecodable):
        codec_of(kind).decode(data)


def test_handles_get_their_types() -> None:
    atomix = Client(UNUSED)
    assert_type(atomix.map("/m"), Map[str, Any])
    assert_type(atomix.map("/m", list[Tree], key=int), Map[int, list[Tree]])


def test_addresses_are_read_as_people_write_them() -> None:
    assert parse_urls(" a:1, a:1/ HTTP://b:2/api/ [::1]:3,\n", False) == [
        "http://a:1",
        "http://b:2/api",
        "http://[::1]:3",
    ]


@pytest.mark.parametrize(
    "options",
    [
        {"urls": ""},
        {"urls": "tcp://a:1"},
        {"urls": "a:x"},
        {"urls": "8700"},
        {"urls": "a..b:1"},
        {"token": " "},
        {"timeout": -1},
        {"timeout": "5s"},
        {"session_timeout": 30_000},
        {"ca": "ca.pem"},
    ],
)
def test_bad_settings_are_refused_at_once(options: dict[str, Any]) -> None:
    with pytest.raises((ValueError, TypeError)):
        Client(**{"urls": UNUSED, **options})


def test_a_worker_of_threads_refuses_a_coroutine() -> None:
    async def handle(_: object) -> None: ...

    with pytest.raises(TypeError, match="AsyncClient"):
        Client(UNUSED).task_queue("/q").worker(handle)


def test_a_worker_refuses_a_generator() -> None:
    with pytest.raises(TypeError, match="yield"):
        Client(UNUSED).task_queue("/q").worker(lambda _: (yield))


@pytest.mark.parametrize(
    ("status", "code", "effect", "alone", "after_doubt"),
    [
        (403, "forbidden", "unknown", Denied, Unknown),
        (409, "fenced", "not-done", Fenced, Fenced),
        (400, "malformed", "not-done", NotDone, Unknown),
        (429, "limit", "unknown", Unavailable, Unknown),
        (504, "outcome-unknown", "unknown", Unknown, Unknown),
        (500, "result-lost", "done", ResultLost, ResultLost),
        (502, None, None, Unknown, Unknown),
    ],
)
def test_doubt_ends_only_with_a_verdict(
    status: int, code: str | None, effect: str | None, alone: type, after_doubt: type
) -> None:
    reply = Reply(status, dumps({"code": code, "effect": effect}).encode() if code else b"<html>")
    for was_in_doubt, expected in ((False, alone), (True, after_doubt)):
        request = Request("POST", "numbers/add/n").keyed()
        request.is_in_doubt = was_in_doubt or reply.leaves_doubt
        assert type(pickle.loads(pickle.dumps(request.refusal(reply)))) is expected


def test_validity_counts_from_the_send_and_a_late_renewal_revives_nothing() -> None:
    holding = Holding("lock", "/l")
    holding.confirm({"valid_for_ms": 60_000}, now() - 61, 0)
    holding.confirm({"valid_for_ms": 60_000}, now(), 0)
    assert holding.valid_for() == 0 and holding.loss()


def test_a_copy_skips_what_its_read_includes_and_applies_each_step_of_a_transaction() -> None:
    feed = MapFeed(Client(UNUSED)._link.local.transport, "/m", {})
    feed.entries["1"] = Entry(1, "read", 5, True)
    for name, version, value in [
        ("updated", 4, "a"),
        ("cleared", 5, ""),
        ("added", 5, "read"),
        ("updated", 6, "b"),
        ("updated", 6, "c"),
    ]:
        feed._apply(name, {"key": 1, "value": value, "version": version})
    assert [new.value for _, new in feed.items] == ["b", "c"]


async def test_a_view_waits_for_a_transaction_that_fell_between_two_pages(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # Version 7 removes `a` and changes `b` and `z`. The first read has the old `a` and `b`, and the new `z`.
    reads = [{"a": 1, "b": 1, "z": 7}, {"b": 7, "z": 7}]

    async def read(_: object) -> tuple[list[Entry], bool]:
        return [Entry(key, version, version, True) for key, version in reads.pop(0).items()], False

    monkeypatch.setattr(MapFeed, "_list", read)
    feed = ViewFeed(Client(UNUSED)._link.local.transport, "/m", None)
    shown = []
    for name, key, version in [
        ("ready", "", 0),
        ("added", "x", 5),
        ("removed", "x", 6),
        ("removed", "a", 7),
        ("updated", "b", 7),
        ("updated", "z", 7),
        ("updated", "b", 8),
        ("updated", "z", 8),
        ("settled", "", 0),
    ]:
        await feed._handle(name, {"key": key, "value": version, "version": version} if key else {})
        feed._last_id = "1"
        shown.append({it.key: it.value for it in feed.shown.values()})
    assert shown == [*[{}] * 6, *[{"b": 7, "z": 7}] * 2, {"b": 8, "z": 8}]


async def test_a_syncing_watch_reports_nothing_from_an_interrupted_listing() -> None:
    feed = SyncedFeed(Client(UNUSED)._link.local.transport, "/m", {})
    events = "ready current:a synced gap current:b gap current:c current:d removed:c synced"
    for name, _, key in (event.partition(":") for event in events.split()):
        await feed._handle(name, {"key": key, "value": 1, "version": 1})
    shown = [it if it is SYNCED else tuple(entry and entry.key for entry in it) for it in feed.items]
    assert shown == [(None, "a"), SYNCED, ("a", None), (None, "d"), SYNCED]
    for name in ("gap", "unreadable", "synced"):
        await feed._handle(name, {})
    assert [type(feed.items[-3]), feed.items[-1]] == [Undecodable, SYNCED]


def test_the_planted_bugs_fit_the_source(tmp_path: Path) -> None:
    for name, bug in BUGS.items():
        copy_package(tmp_path / name, bug)


def test_failures_that_are_short_or_far_apart_are_no_outage(caplog: pytest.LogCaptureFixture) -> None:
    outage = Outage()
    for at in (0, 2, 4, 60, 64):
        outage.failed(at, at, "refused")
    outage.served(65)
    outage.failed(66, 66, "refused")
    assert "have been failing" not in caplog.text
    outage.failed(66, 76, "timeout")
    assert "the client's requests have been failing for 10 s (timeout)" in caplog.text
