"""Leads the requests of schemathesis to resources, sessions and grants that exist, and counts the statuses.

A random request nearly always names a missing resource or an unknown session, and then reaches no handler.
"""

import atexit
import collections
import itertools
import json
import os
import pathlib
from typing import Any

import requests
import schemathesis

URL = os.environ["ATOMIX_URL"]
# The routes at which a session gets a grant.
GRANTS = {"locks": "holder", "semaphores": "holder", "elections": "leader", "groups": "members"}
# The operations with which a set or a multimap gets an element.
ELEMENTS = {"sets": "set add", "multimaps": "multimap put"}
# The kind of resource that a route of operators gets, if it is not a map.
OPERATED = {"revoke": "locks", "participants": "locks", "session": "locks"}
# Headers that fail a request, unless they name the present state.
CONDITIONS = ("If-Match", "If-None-Match", "Atomix-Fence")
LONGEST_WAIT_MS = 50
# The routes of tasks that need a running task or an undo handler.
STEP_ASPECTS = ("begin-step", "finish-step", "progress", "skip-undo", "undo-handler", "events")
RETENTION = {"max_age_ms": 3_600_000, "max_bytes": 1 << 20, "when_full": "reject"}

counts: dict[str, collections.Counter[int]] = collections.defaultdict(collections.Counter)
numbers = itertools.count()
http = requests.Session()
sessions: list[str] = []


def call(method: str, route: str, body: Any = None, **query: Any) -> Any:
    """Makes a request that must succeed, in the newest session."""
    needs_key = "/take/" in route or "/begin-step/" in route
    headers = {"Idempotency-Key": f"hook-{next(numbers)}"} if needs_key else {}
    if sessions:
        headers["Atomix-Session"] = sessions[-1]
    reply = http.request(method, f"{URL}/v1/{route}", json=body, params=query, headers=headers, timeout=60)
    if not reply.ok:
        raise RuntimeError(f"{method} {route}: {reply.text}")
    return reply.json() if reply.content else None


def open_session() -> int:
    opened = call("POST", "sessions", {"ttl_ms": 60_000})
    sessions.append(opened["session"])
    return int(opened["number"])


def prepare(noun: str, aspect: str, method: str, path: str) -> dict[str, Any]:
    """Creates the state that an operation needs. Returns the parameters that name it."""
    if noun == "maps":
        call("PUT", f"maps/entry/{path}", 1, key="k")
        return {} if (method, aspect) == ("PUT", "entry") else {"key": "k"}
    if noun in ("values", "numbers"):
        call("PUT", f"{noun}/value/{path}", 1)
    if noun in ELEMENTS:
        element = {"value": 1} if noun == "sets" else {"key": 1, "value": 1}
        call("POST", "transactions", {"then": [{"op": ELEMENTS[noun], "path": f"/{path}", **element}]})
        return element
    if aspect in ("schedule", "schedules"):
        schedule = {"name": "n", "every_ms": 3_600_000}
        call("POST", f"tasks/schedule/{path}", 1, **schedule)
        return schedule
    if noun in GRANTS:
        permits = {"permits": 2} if noun == "semaphores" else {}
        if method == "PUT":
            return permits
        open_session()
        return dict(call("PUT", f"{noun}/{GRANTS[noun]}/{path}", **permits))
    if noun not in ("queues", "tasks"):
        return {}
    kept = {"keep_outcome": "true"} if aspect == "outcome" else {}
    added = call("POST", f"queues/push/{path}" if noun == "queues" else f"tasks/submit/{path}", 1, **kept)
    named = {"id": added["id"]} if noun == "tasks" else {}
    if aspect in ("done", "fail", "release", "postpone", "extend", "revive", "discard"):
        open_session()
        named["grant"] = call("POST", f"{noun}/take/{path}")["grant"]
    if aspect in ("revive", "discard"):
        call("POST", f"tasks/fail/{path}", {"retry": False}, grant=named["grant"])
    return named


def prepare_shards(aspect: str, method: str, path: str) -> dict[str, Any]:
    """Like `prepare`, for the routes of shards."""
    if (method, aspect) == ("PUT", "members"):
        return {}
    open_session()
    membership = call("PUT", f"shards/members/{path}", {"name": "hook", "layout": 1})
    [shard] = call("POST", f"shards/poll/{path}")["shards"]
    return {"grant": (membership if aspect == "members" else shard)["grant"]}


def prepare_steps(aspect: str, path: str) -> dict[str, Any]:
    """Like `prepare`, for the routes in `STEP_ASPECTS`."""
    named = {"id": call("POST", f"tasks/submit/{path}", 1)["id"], "name": "n"}
    open_session()
    taken = call("POST", f"tasks/take/{path}", undo="true")
    if aspect == "finish-step":
        call("POST", f"tasks/begin-step/{path}", token=taken["token"], name="n")
    if aspect == "skip-undo":
        call("POST", f"tasks/fail/{path}", {"retry": False}, grant=taken["grant"])
    return {**named, "token": taken["token"]}


def prepare_journal(aspect: str, path: str) -> dict[str, Any]:
    """Like `prepare`, for the routes of journals."""
    if aspect == "create":
        return {}
    call("POST", f"journals/create/{path}", RETENTION)
    start = call("PUT", f"journals/reader/{path}", reader="r", after="beginning")["position"]
    end = call("POST", f"journals/append/{path}", 1)["position"]
    if aspect in ("items", "events"):
        return {"after": start}
    return {"reader": "r", "after": start, "from": start, "to": end, "through": end}


def lead(case: Any, is_plain: bool) -> None:
    """Points a request at a new resource. A plain request also loses all that could make it fail."""
    operation, path = case.operation, f"schema/{next(numbers)}"
    noun, aspect = f"{operation.path}/".split("/")[2:4]
    if noun == "cluster":
        named = prepare(OPERATED.get(aspect, "maps"), "", "GET", path)
        named["id"] = open_session() if aspect == "session" else None
        path = os.environ["SET_PATH"] if aspect == "sample" else path
    elif noun == "journals":
        named = prepare_journal(aspect, path)
    elif noun == "tasks" and aspect in STEP_ASPECTS:
        named = prepare_steps(aspect, path)
    elif noun == "shards":
        named = prepare_shards(aspect, case.method.upper(), path)
    else:
        named = prepare(noun, aspect, case.method.upper(), path)
    if "{path}" in operation.path:
        case.path_parameters["path"] = path
    if is_plain:
        case.query = {each.name: case.query[each.name] for each in operation.query if each.is_required}
        case.headers = {each.name: f"plain-{path}" for each in operation.headers if each.is_required}
        if noun == "shards" and case.method.upper() == "PUT":
            case.body = {"name": "plain", "layout": 1} if aspect == "members" else 1
        if noun == "journals" and aspect in ("create", "retention"):
            case.body = RETENTION
        if aspect == "acquire-all":
            case.body = {"limits": [{"path": f"/{path}", "key": "k", "limit": 1, "period_ms": 1000}]}
        if noun == "transactions":
            case.body = {"then": [{"op": "map put", "path": f"/{path}", "key": "k", "value": 1}]}
    elif next(numbers) % 3:
        for name in CONDITIONS:
            case.headers.pop(name, None)
    case.query.update({each.name: named[each.name] for each in operation.query if each.name in named})


@schemathesis.hook
def before_call(_context: Any, case: Any, _options: dict[str, Any]) -> None:
    """Leads three of four valid requests. Invalid requests get only a session."""
    case.query, case.headers = case.query or {}, case.headers or {}
    statuses = counts[case.operation.label]
    has_succeeded = any(status < 300 for status in statuses)
    if case.meta.generation.mode.is_positive and (not has_succeeded or statuses.total() % 4):
        lead(case, is_plain=not has_succeeded)
    elif isinstance(case.query, dict) and str(case.query.get("wait_ms")).isdecimal():
        case.query["wait_ms"] = min(int(case.query["wait_ms"]), LONGEST_WAIT_MS)
    if "Atomix-Session" in case.headers and (not has_succeeded or statuses.total() % 8):
        if not sessions:
            open_session()
        case.headers["Atomix-Session"] = sessions[-1]


@schemathesis.hook
def after_call(_context: Any, case: Any, response: Any) -> None:
    """Counts the status, and closes the sessions of the request."""
    if case.method.upper() == case.operation.method.upper():
        counts[case.operation.label][response.status_code] += 1
    if case.operation.path == "/v1/sessions" and response.status_code == 201:
        sessions.append(response.json()["session"])
    while sessions:
        call("DELETE", "sessions/current")
        sessions.pop()


@atexit.register
def write_counts() -> None:
    pathlib.Path(os.environ["COUNTS"]).write_text(json.dumps(counts))
