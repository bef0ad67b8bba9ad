"""Each kind of write, for the scenarios whose guarantee applies to all of them."""

from .driver import Driver, Scope
from .server import Observer

MARKER = "the-marked-write"


def kinds(client: str, *names: str) -> list[str]:
    """Returns the given kinds of writes that `client` has. The command line has no `update`."""
    return [name for name in names if (client, name) != ("shell", "update")]


def start(driver: Driver, scope: Scope, kind: str) -> None:
    """Starts a write that contains `MARKER`. Its outcome is the next reply in `scope`."""
    match kind:
        case "put":
            scope.start("put", key="k", value=MARKER)
        case "update":
            scope.start("update", key="k", note=MARKER)
        case "submit":
            scope.start("submit", task=MARKER)
        case "publish":
            scope.start("publish", message=MARKER)
        case "transact":
            scope.start("transact")
            transaction = driver.scope("transaction")
            transaction.call("add")
            transaction.call("put", key="receipt", value=MARKER)
            transaction.finish()


def applied(observer: Observer, kind: str) -> int:
    """Returns how often such a write has taken effect. A `put` counts only once."""
    match kind:
        case "put":
            return int(observer.map.get("k") == MARKER)
        case "update":
            return len(observer.users.get("k", {"notes": []})["notes"])
        case "submit":
            return observer.waiting().count(MARKER)
        case "transact":
            return observer.counter.get()
    raise ValueError(f"a {kind} leaves nothing to count")
