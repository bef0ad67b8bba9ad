import json
import signal
import socket
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from atomix_client import Denied, NotAcquired, NotDone, Unavailable, Unknown
from atomix_client._core.loop import post
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import WAIT, Cluster, Dev, cli, reserve_address
from tests.support.tasks import together, until


async def test_a_write_whose_answers_are_lost_counts_once(atomix: Client, relay: Relay, path: str) -> None:
    relay.answers_to_lose = 2
    async with Client(relay.url) as far:
        assert await far.number(path).add() == 1
    relay.answers_to_lose = 1000
    async with Client(relay.url, timeout=2) as far:
        with pytest.raises(Unknown) as unknown:
            await far.number(path).add()
    assert await atomix.retry(unknown.value) == await atomix.number(path).get() == 2


async def test_a_write_that_was_never_sent_is_not_done(stack: ExitStack) -> None:
    address = reserve_address(stack)
    async with Client(address, timeout=0.5) as atomix:
        with pytest.raises(Unavailable, match=address):
            await atomix.number("/n").add()
        with pytest.raises(Unavailable):
            await atomix.lock("/l").try_acquire()
        with pytest.raises(Unavailable):
            await atomix.map("/m").view().open()


async def test_no_call_outlasts_a_stalled_io_thread_or_is_sent_after_not_done(
    atomix: Client, dev: Dev, path: str
) -> None:
    async with Client(dev.url, timeout=0.2) as hasty, atomix.lock(f"{path}/held") as guard:

        async def write() -> None:
            with pytest.raises(Unavailable, match="I/O thread"):
                await hasty.number(path).add()
            assert not await guard.lost(0)

        async def lock() -> None:
            with pytest.raises(Unavailable, match="I/O thread"):
                await hasty.lock(f"{path}/free").try_acquire()

        async def watch() -> None:
            with pytest.raises(Unavailable, match="I/O thread"):
                await hasty.number(path).watch().open()

        stall = threading.Event()
        post(sys.exit)
        post(stall.wait)
        try:
            await together(write, lock, watch)
        finally:
            stall.set()
        async with atomix.lock(f"{path}/free", timeout=WAIT):
            assert await atomix.number(path).add() == 1


async def test_a_wait_of_any_length_gets_past_a_frozen_server(dev: Dev, stack: ExitStack, path: str) -> None:
    frozen = (
        f"http://127.0.0.1:{stack.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}"
    )

    async def wait(timeout: float, is_free: bool) -> None:
        async with Client([frozen, dev.url]) as atomix:
            transport = atomix._link.local.transport
            transport.url = dev.url
            lock = atomix.lock(f"{path}/{timeout}-{is_free}")
            # The session that asks exists already.
            await atomix.lock(f"{lock.path}/first").acquire()
            transport.url = frozen
            if is_free:
                await lock.acquire(timeout=timeout)
            else:
                async with Client(dev.url) as other, other.lock(lock.path):
                    with pytest.raises(NotAcquired):
                        await lock.acquire(timeout=timeout)

    await together(lambda: wait(0.1, True), lambda: wait(3, True), lambda: wait(2, False))


async def test_a_short_wait_gives_a_slow_server_a_whole_attempt(relay: Relay, path: str) -> None:
    async with Client(relay.url) as atomix, atomix.lock(f"{path}/first"):
        relay.delay = 1.2
        async with atomix.lock(f"{path}/second", timeout=0.05):
            relay.delay = 0


async def test_calls_locks_and_views_fail_over(
    stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.feed.SILENCE", 5)
    cluster = Cluster(stack, tmp_path, 3)
    for number in range(3):
        cluster.start(number)
    async with Client(cluster.http, timeout=WAIT) as atomix:

        def in_use() -> int:
            return cluster.http.index(atomix._link.local.transport.url.removeprefix("http://"))

        async with atomix.lock("/lock") as guard, atomix.map("/map", int).view() as view:
            count = atomix.number("/count").fenced(guard)
            cluster.kill(killed := in_use())
            await atomix.map("/map", int).put("a", await count.add())
            await until(lambda: view == {"a": 1})
            cluster.start(killed)
            cluster.servers[in_use()].send_signal(signal.SIGSTOP)
            await atomix.map("/map", int).put("a", await count.add())
            await until(lambda: view == {"a": 2})


async def test_tls_certificates_and_tokens(
    stack: ExitStack, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atomix_client._core.grants.POLL_TIME", 2)
    cluster = Cluster(stack, tmp_path, 1)
    for line in ("init test", f"server {cluster.members[0]} --out server", "client operator"):
        cli(f"cert {line}", tmp_path)
    cluster.start(0, "--tls-ca ca.pem --tls-cert server.pem --tls-key server.key")
    flags = f"--cluster {cluster.members[0]} --timeout 1m --tls-ca ca.pem --tls-cert operator.pem"
    flags += " --tls-key operator.key"
    cli(f"permit add operator manage / --and shop write /shop --and shop own /shop {flags}", tmp_path)
    ca = tmp_path / "ca.pem"
    async with Client(
        cluster.http, ca=ca, cert=tmp_path / "operator.pem", key=tmp_path / "operator.key"
    ) as operator:
        assert await operator.number("/shop/n").add() == 1
        await operator.value("/shop/large").set(large := "v" * 900_000)
        assert await operator.value("/shop/large").get() == large
    token = tmp_path / "token"
    token.write_text("atx_wrong")
    async with Client(cluster.http, ca=ca, token_file=token) as shop:
        with pytest.raises(Denied):
            await shop.number("/shop/n").add()
        token.write_text(cli(f"permit token add shop {flags}", tmp_path) + "\r\n", "utf-8-sig")
        async with shop.lock("/shop/lock"), shop.number("/shop/n").watch() as numbers:
            assert await numbers.next(WAIT) == 1
            jobs = shop.task_queue("/shop/jobs", int)

            async def rotate() -> None:
                old = json.loads(cli(f"permit list --json {flags}", tmp_path))["tokens"][0]["id"]
                await jobs.counts()
                token.write_text(cli(f"permit token add shop {flags}", tmp_path))
                cli(f"permit token remove {old} {flags}", tmp_path)
                assert await shop.number("/shop/n").add() == await numbers.next(WAIT) == 2
                await jobs.submit(1)

            async def take() -> None:
                attempt = await jobs.take(WAIT)
                assert attempt and attempt.number == 1
                await attempt.done()

            await together(take, rotate)
        with pytest.raises(Denied):
            await shop.lock("/bank/lock").acquire()
    async with Client(f"https://{cluster.http[0]}") as stranger:
        with pytest.raises(NotDone, match="check `ca`"):
            await stranger.lock("/shop/lock").acquire()


@pytest.mark.parametrize("argument", ["token_file", "ca", "cert", "key"])
@pytest.mark.parametrize("secret", ["MIGHAgEAMBMG/" * 8, "-----BEGIN PRIVATE KEY-----\n" + "MIGHAgEA" * 40])
def test_a_secret_in_place_of_a_path_is_not_shown(argument: str, secret: str) -> None:
    files: dict[str, Any] = {"cert": __file__, argument: secret}
    with pytest.raises(OSError, match=f"`{argument}`") as raised:
        Client("https://127.0.0.1:1", **files)
    assert "MIGH" not in f"{raised.value} {raised.value!r} {raised.value.__context__}"


async def test_a_client_that_is_cut_off_warns_once_and_reports_the_end(
    relay: Relay, path: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("atomix_client._core.outage.PATIENCE", 0.5)
    caplog.set_level("INFO", "atomix_client")
    async with Client(relay.url, timeout=2) as far:
        relay.cut()
        for _ in range(2):
            with pytest.raises(Unavailable):
                await far.number(path).get()
        relay.heal()
        await far.number(path).add()
    assert caplog.text.count("have been failing") == caplog.text.count("are succeeding again") == 1
