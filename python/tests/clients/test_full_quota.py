"""What still works once the cluster has reached its quota. These scenarios have a server of their own."""

from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count

import pytest

from atomix_client import NotDone

from .conftest import Launch
from .server import Observer, Server


@pytest.fixture
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with ExitStack() as stack:
        yield Server(stack, tmp_path_factory.mktemp("server"), "--max-state-bytes 1MiB")


def test_a_named_reader_catches_up(launch: Launch, observer: Observer) -> None:
    journal = observer.journal
    journal.create(max_age=3600, max_bytes=2**30, when_full="reject")
    first = str(journal.append("a"))
    driver = launch()
    caller = driver.caller()
    page = caller.call("read_page")
    with pytest.raises(NotDone, match="quota"):
        for key in count():
            observer.map.put(str(key), "x" * 100_000)

    assert caller.start("append", value="b").outcome() == "not-done"
    assert caller.call("read_page") == page
    caller.call("advance", **{"from": page["from"], "to": first})
    assert journal.status().readers[0].lag == 0
    assert caller.call("rewind", after="beginning") == page["from"]
    follower = driver.start("follow", after="beginning")
    assert [follower.result(), follower.result()] == [["following"], [first, "a"]]
