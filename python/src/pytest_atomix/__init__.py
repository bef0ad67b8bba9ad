"""Pytest fixtures that give each test an empty Atomix server.

To use the server, add `atomix`, `async_atomix` or `atomix_url` to your test's parameters. The fixtures start
one server per pytest process, and delete all of its resources before each test that uses it. You must
therefore open watches and views again in each test.

To test how your application handles failures, add `atomix_faults`. See `Faults` for its methods.

The fixtures need the `atomix` command, either from the `atomix_server` wheel or on the `PATH`. To use a
different binary, set the `ATOMIX` environment variable to its path.

A test with one of these fixtures fails if it uses a client that read `ATOMIX_URL` before the fixture started,
because that client would reach a real cluster. Clients that were given an explicit URL aren't restricted.
Neither are the requests that your modules send while pytest imports them. A fixture of yours that calls
`Client()` must depend on `atomix_url`.

Pytest loads this plugin automatically wherever `atomix-client` is installed. The plugin doesn't affect
unrelated tests, and imports the client only when a test asks for one of the fixtures.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING, Any

import pytest

from ._faults import Faults, InjectorProcess
from ._guard import Guard

if TYPE_CHECKING:
    from atomix_client import AsyncClient, Client

    from ._server import Server

__all__ = ["Faults"]

_shell_guard = Guard()
_active_faults: list[Faults] = []
"""The running test's faults, if it has any. This plugin also loads in pytest 6, which has no stash."""


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Guards the whole test, including other fixtures that are set up before ours or torn down after it."""
    if "_atomix_server" in getattr(item, "fixturenames", ()):
        _shell_guard.arm()
    try:
        yield
    finally:
        _shell_guard.disarm()
        # Discard any violation that a thread caused after the last report, so it can't fail the next test.
        _shell_guard.take_violation()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Iterator[None]:
    """Lets a shared fixture of an unguarded test clean up, even if that happens during a guarded test."""
    if request.scope == "function" or _shell_guard.is_armed:
        yield
        return
    resume = ExitStack()

    def pause() -> None:
        if _shell_guard.is_armed:
            _shell_guard.disarm()
            resume.callback(_shell_guard.arm)

    # Finalizers run in reverse order, so these two surround the fixture's own.
    request.addfinalizer(resume.close)
    yield
    request.addfinalizer(pause)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any, None]:
    """Fails the test even if the guard's exception was swallowed or raised in another thread."""
    outcome = yield
    if (violation := _shell_guard.take_violation()) and not (report := outcome.get_result()).failed:
        report.outcome = "failed"
        report.longrepr = violation


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown() -> None:
    """Undoes the faults before any fixture is torn down, so that the application can shut down cleanly."""
    for faults in _active_faults:
        faults._undo()


@pytest.fixture(scope="session")
def _atomix_server() -> Iterator[Server]:
    from ._server import Server

    with closing(Server()) as server:
        yield server


@pytest.fixture(scope="session")
def _atomix_injector(
    _atomix_server: Server, request: pytest.FixtureRequest
) -> Iterator[InjectorProcess | None]:
    """Starts the proxy if any test needs it.

    All tests then use the proxy's URL, because an application may keep its client from one test to the next.
    """
    if any("atomix_faults" in getattr(item, "fixturenames", ()) for item in request.session.items):
        with closing(InjectorProcess(_atomix_server.url)) as injector:
            yield injector
    else:
        yield None


@pytest.fixture
def atomix_url(
    _atomix_server: Server, _atomix_injector: InjectorProcess | None, monkeypatch: pytest.MonkeyPatch
) -> str:
    """Provides the URL of an empty Atomix server.

    For the duration of the test, this fixture sets `ATOMIX_URL` and `ATOMIX_CLUSTER`, so that `Client()` and
    the `atomix` command use the test server. It also unsets the environment variables for access tokens and
    TLS.

    A client reads `ATOMIX_URL` when it is constructed, so the application under test should create its client
    on first use rather than at import time. If the test uses a client that read `ATOMIX_URL` earlier, the
    request isn't sent and the test fails.
    """
    from atomix_client._core.guarding import leave_guards
    from atomix_client._core.link import forget_rejections, isolation

    # Arm the guard here too, because the hook misses tests that use `request.getfixturevalue`.
    _shell_guard.arm()
    _atomix_server.reset()
    forget_rejections()
    # A guard that an earlier test didn't release is now lost, and must not fence this test.
    leave_guards(lambda _: True)
    monkeypatch.setattr(isolation, "is_url_replaced", True)
    for name in list(os.environ):
        if name.startswith(("ATOMIX_TOKEN", "ATOMIX_TLS_", "ATOMIX_CLUSTER")):
            monkeypatch.delenv(name)
    url = (_atomix_injector or _atomix_server).url
    monkeypatch.setenv("ATOMIX_URL", url)
    monkeypatch.setenv("ATOMIX_CLUSTER", _atomix_server.address)
    return url


@pytest.fixture
def atomix(atomix_url: str) -> Iterator[Client]:
    """Provides a `Client` for an empty Atomix server, and closes the client after the test."""
    from atomix_client import Client

    with Client(atomix_url) as client:
        yield client


@pytest.fixture
def async_atomix(atomix: Client, atomix_url: str) -> AsyncClient:
    """Provides an `AsyncClient` for an empty Atomix server.

    The client works in any event loop. It shares its connections and sessions with the `atomix` fixture, and
    is closed together with that fixture after the test.
    """
    from atomix_client import AsyncClient

    client = AsyncClient(atomix_url)
    # Share the link, so that the `atomix` fixture closes this client without needing an event loop.
    client._link = atomix._link
    return client


@pytest.fixture
def atomix_faults(
    atomix_url: str,
    _atomix_server: Server,
    _atomix_injector: InjectorProcess | None,
) -> Iterator[Faults]:
    """Provides a `Faults`, which expires sessions, causes outages, loses responses and breaks streams.

    The faults affect all clients that use `ATOMIX_URL`, and end with the test, even if it fails. The client
    `atomix_faults.other` isn't affected.
    """
    if _atomix_injector is None:
        pytest.fail(
            "`atomix_faults` must be a parameter of a test or fixture, or be listed in `usefixtures`, "
            "because its proxy has to start before the first client is created",
            pytrace=False,
        )
    faults = Faults(_atomix_injector, _atomix_server.url)
    _active_faults.append(faults)
    with faults.other:
        yield faults
        _active_faults.remove(faults)
        # Pytest skips the teardown hook after Ctrl-C.
        faults._undo()
