"""`update` loses no concurrent write, and keeps what its function didn't touch."""

import pytest

from .conftest import Launch
from .network import Network
from .server import Observer
from .writes import MARKER

pytestmark = pytest.mark.without("shell")


def test_an_update_starts_over_after_a_concurrent_write(
    launch: Launch, network: Network, observer: Observer
) -> None:
    caller = launch().caller()
    for key in ("changed", "removed"):
        observer.users.put(key, {"notes": ["old"]})
    for key, notes in {"created": ["rival"], "changed": ["rival"], "removed": []}.items():
        with network.delaying(MARKER) as delay:
            caller.start("update", key=key, note=MARKER)
            delay.wait()
            if notes:
                observer.users.put(key, {"notes": notes})
            else:
                observer.users.remove(key)
        assert (caller.outcome(), observer.users.get(key)) == ("ok", {"notes": [*notes, MARKER]}), key


def test_an_update_keeps_the_ttl_and_unknown_fields(launch: Launch, observer: Observer) -> None:
    observer.users.put("ada", {"notes": [], "blocked": True}, ttl=3600)
    driver = launch()
    driver.call("update", key="ada", note="alone")
    caller = driver.start("transact")
    transaction = driver.scope("transaction")
    transaction.call("update", key="ada", note="in a transaction")
    transaction.finish()
    assert caller.outcome() == "ok"
    assert observer.users.get("ada") == {"notes": ["alone", "in a transaction"], "blocked": True}
    assert 0 < observer.users.ttl("ada") <= 3600


def test_concurrent_updates_in_one_process_are_each_applied_once(
    launch: Launch, network: Network, observer: Observer
) -> None:
    observer.users.put("hot", {"notes": [], "blocked": True}, ttl=3600)
    driver = launch()
    notes = [f"{MARKER}-{number}" for number in range(8)]
    # Let the calls pile up, because clients write the updates that had to wait in a different way.
    with network.delaying(MARKER) as delay:
        callers = [driver.start("update", key="hot", note=note) for note in notes]
        delay.wait()
    assert {caller.outcome() for caller in callers} == {"ok"}
    user = observer.users.get("hot")
    assert (sorted(user["notes"]), user["blocked"]) == (notes, True)
    assert 0 < observer.users.ttl("hot") <= 3600
