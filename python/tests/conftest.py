"""Shared fixtures, and the hooks that run each test in `faces` against both APIs."""

import asyncio
import inspect
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from atomix_client import AsyncClient, Client
from pytest_atomix._faults import Faults, InjectorProcess
from tests.support.faces import for_threads
from tests.support.relay import Relay
from tests.support.servers import Dev, forget_environment

forget_environment()


@cache
def twin(file: Path) -> ModuleType:
    source = for_threads(file.read_text())
    module = sys.modules[f"sync_{file.stem}"] = ModuleType(f"sync_{file.stem}")
    exec(compile(source, file, "exec"), vars(module))
    return module


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if metafunc.definition.path.parent.name == "faces":
        metafunc.parametrize("face", ["sync", "asyncio"])


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Lets the tests with a longer timeout begin at once. Each process gets one stretch of the list."""
    slow = [item for item in items if item.get_closest_marker("timeout")]
    for number, item in enumerate(slow):
        items.remove(item)
        items.insert(number * (len(items) + 1) // len(slow), item)


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    if pyfuncitem.funcargs["face"] == "sync":
        getattr(twin(pyfuncitem.path), test.__name__)(**arguments)
    else:
        asyncio.run(test(**arguments))
    return True


@pytest.fixture(autouse=True)
def face(request: pytest.FixtureRequest) -> str:
    return "asyncio" if inspect.iscoroutinefunction(request.function) else "sync"


@pytest.fixture(scope="session")
def dev() -> Iterator[Dev]:
    with ExitStack() as stack:
        yield Dev(stack)


def client_for(face: str, url: str, **options: Any) -> Iterator[Client | AsyncClient]:
    if face == "sync":
        with Client(url, **options) as client:
            yield client
    else:
        other = AsyncClient(url, **options)
        yield other
        asyncio.run(other.close())


@pytest.fixture
def atomix(dev: Dev, face: str) -> Iterator[Client | AsyncClient]:
    yield from client_for(face, dev.url)


@pytest.fixture(scope="session")
def injector(dev: Dev) -> Iterator[InjectorProcess]:
    with closing(InjectorProcess(dev.url)) as injector:
        yield injector


@pytest.fixture
def far(injector: InjectorProcess, face: str) -> Iterator[Client | AsyncClient]:
    """A client that `faults` affects. Its timeouts are too long for a test to wait them out."""
    yield from client_for(face, injector.url, timeout=540, session_timeout=3600)


@pytest.fixture
def faults(injector: InjectorProcess, dev: Dev, far: object) -> Iterator[Faults]:
    faults = Faults(injector, dev.url)
    with faults.other:
        yield faults
        faults._undo()


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def relay(dev: Dev, stack: ExitStack) -> Relay:
    return stack.enter_context(closing(Relay(dev.http)))


@pytest.fixture
def path() -> str:
    return f"/{uuid.uuid4().hex}"
