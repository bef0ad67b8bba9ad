"""A `stay_joined` member rejoins after its session expires, but not if it was removed or replaced."""

import pytest

from atomix_client import Lost, Member
from atomix_client.aio import Client
from tests.support.relay import Relay
from tests.support.servers import SHORT, WAIT, Dev, cli
from tests.support.tasks import sleep, until


async def test_after_an_outage_a_member_rejoins_unless_it_was_removed_or_replaced(
    atomix: Client, dev: Dev, relay: Relay, path: str
) -> None:
    plain, named, removed, replaced = (f"{path}/{number}" for number in range(4))

    async def has_expired() -> bool:
        return await atomix.group(named).members() == [Member("a", False, 2)]

    async with (
        Client(relay.url, session_timeout=SHORT) as far,
        far.group(plain, int).stay_joined(1) as first,
        far.group(named, int).stay_joined(1, id="a") as second,
        far.group(removed, int).stay_joined(1, id="a") as third,
        far.group(replaced, int).stay_joined(1, id="a") as fourth,
    ):
        old_id = first.id
        await second.set_data(2)
        relay.cut()
        await until(has_expired)
        assert not first.is_joined and not await first.left(0)
        cli(f"group remove {removed} a --cluster {dev.address}")
        async with atomix.group(replaced, int).join(9, id="a"):
            relay.heal()
            await first.set_data(3)
            await until(lambda: second.is_joined)
            assert await third.left(WAIT)
            await sleep(0.2)
            assert await atomix.group(plain).members() == [Member(first.id, True, 3)] and first.id != old_id
            assert await atomix.group(named).members() == [Member("a", True, 2)]
            assert await atomix.group(removed).members() == []
            assert await atomix.group(replaced).members() == [Member("a", True, 9)] and not fourth.is_joined
    assert await first.left(WAIT)


async def test_a_removed_or_replaced_member_stays_out(atomix: Client, dev: Dev, path: str) -> None:
    async with Client(dev.url, session_timeout=SHORT) as other:
        group = other.group(path, int)
        async with group.stay_joined(1) as removed, group.stay_joined(1, id="a") as replaced:
            cli(f"group remove {path} {removed.id} --cluster {dev.address}")
            async with atomix.group(path, int).stay_joined(2, id="a") as successor:
                for member in (replaced, removed):
                    with pytest.raises(Lost):
                        await member.set_data(3)
                    assert await member.left(WAIT) and not member.is_joined
                assert await group.members() == [Member("a", True, 2)] and successor.is_joined
            assert await group.members() == []


async def test_closing_the_client_ends_the_membership(dev: Dev, path: str) -> None:
    client = Client(dev.url)
    async with client.group(path).stay_joined(id="a") as member:
        await client.close()
        assert await member.left(WAIT)
