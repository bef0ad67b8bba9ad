"""Several rate limits at once, and costs that are settled afterward.

Both limiters have a burst of 10, and don't refill during a scenario.
"""

import pytest

from atomix_client import RateLimiter
from tests.support.servers import until

from .conftest import Launch
from .network import Network
from .server import Observer
from .writes import MARKER


def limiter(observer: Observer, path: str) -> RateLimiter:
    return observer.client.rate_limiter(path, 1, 3600, burst=10)


@pytest.mark.without("shell")
def test_a_call_takes_all_of_its_limits_or_none(launch: Launch) -> None:
    caller = launch().caller()
    assert caller.call("acquire_all", key="k", requests=1, tokens=4) == [True, [9, 6]]
    for _ in range(3):
        assert caller.call("acquire_all", key="k", requests=1, tokens=7) == [False, [9, 6]]
    assert caller.call("acquire_all", key="k", requests=10, tokens=6) == [False, [9, 6]]
    assert caller.call("acquire_all", key="k", requests=9, tokens=6) == [True, [0, 0]]


def test_a_refund_ends_at_the_burst_and_an_overrun_blocks_later_calls(
    launch: Launch, observer: Observer, path: str
) -> None:
    caller, tokens = launch().caller(), limiter(observer, f"{path}/tokens")
    assert tokens.try_acquire("k", 8)
    for estimated, actual, remaining in [(8, 3, 7), (9, 0, 10), (0, 25, 0), (25, 12, 0), (12, 9, 1)]:
        caller.call("settle", key="k", estimated=estimated, actual=actual)
        assert tokens.peek("k").remaining == remaining, (estimated, actual)


# A native client hashes its keys, so its requests have no marker. The simulator loses its responses instead.
@pytest.mark.without("rust", "shell")
def test_a_call_and_a_refund_whose_responses_are_lost_are_applied_once(
    launch: Launch, network: Network, observer: Observer, path: str
) -> None:
    caller, tokens = launch().caller(), limiter(observer, f"{path}/tokens")
    with network.losing_responses(MARKER):
        caller.start("acquire_all", key=MARKER, requests=1, tokens=4)
        until(lambda: tokens.peek(MARKER).remaining < 10)
    assert caller.result() == [True, [9, 6]]
    with network.losing_responses(MARKER):
        caller.start("settle", key=MARKER, estimated=4, actual=3)
        until(lambda: tokens.peek(MARKER).remaining > 6)
    assert (caller.outcome(), tokens.peek(MARKER).remaining) == ("ok", 7)
