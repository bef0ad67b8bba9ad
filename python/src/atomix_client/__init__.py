"""A Python client for Atomix, with distributed locks, elections, maps, task queues and transactions.

Create one `Client` for your application, and use it to get a handle to each resource that you need. This
example acquires a cluster-wide lock and writes to a map. If the process stalls and another client acquires
the lock, the cluster rejects the late write:

    atomix = Client("http://127.0.0.1:8700")
    with atomix.lock("/jobs/nightly"):
        atomix.map("/reports", str).put("nightly", "done")

For asyncio, use `AsyncClient`, which has the same API. Its handle types are in `atomix_client.aio`.

Every duration is either a number of seconds or a `timedelta`. Errors from the cluster derive from
`AtomixError`, whose documentation explains how to tell whether a failed write took effect.

<!-- PYTEST_DONT_REWRITE: pytest would otherwise warn if the package was imported before pytest started. -->
"""

from ._codec import Codec
from ._core.guarding import unfenced
from ._errors import (
    AtomixError,
    Closed,
    Conflict,
    Denied,
    Fenced,
    Lagged,
    Lost,
    NotAcquired,
    NotDone,
    ResultLost,
    Unavailable,
    Undecodable,
    Unknown,
    Unmet,
)
from ._records import (
    Change,
    Contender,
    Dead,
    Decision,
    Deferred,
    Leader,
    Member,
    Outcome,
    QueueSettings,
    Retry,
    Submitted,
    Synced,
    Task,
    TaskCounts,
    Versioned,
)
from ._sync import (
    Attempt,
    AttemptWithin,
    Claim,
    Client,
    Election,
    Grant,
    Group,
    Guard,
    Lock,
    Map,
    MapWithin,
    Membership,
    Number,
    NumberWithin,
    RateLimiter,
    RejoiningMembership,
    Semaphore,
    TaskQueue,
    TaskQueueWithin,
    Topic,
    TopicWithin,
    Transaction,
    Value,
    ValueWithin,
    View,
    Watch,
    Worker,
)
from ._time import Duration
from .aio import Client as AsyncClient

__all__ = [
    "AsyncClient",
    "AtomixError",
    "Attempt",
    "AttemptWithin",
    "Change",
    "Claim",
    "Client",
    "Closed",
    "Codec",
    "Conflict",
    "Contender",
    "Dead",
    "Decision",
    "Deferred",
    "Denied",
    "Duration",
    "Election",
    "Fenced",
    "Grant",
    "Group",
    "Guard",
    "Lagged",
    "Leader",
    "Lock",
    "Lost",
    "Map",
    "MapWithin",
    "Member",
    "Membership",
    "NotAcquired",
    "NotDone",
    "Number",
    "NumberWithin",
    "Outcome",
    "QueueSettings",
    "RateLimiter",
    "RejoiningMembership",
    "ResultLost",
    "Retry",
    "Semaphore",
    "Submitted",
    "Synced",
    "Task",
    "TaskCounts",
    "TaskQueue",
    "TaskQueueWithin",
    "Topic",
    "TopicWithin",
    "Transaction",
    "Unavailable",
    "Undecodable",
    "Unknown",
    "Unmet",
    "Value",
    "ValueWithin",
    "Versioned",
    "View",
    "Watch",
    "Worker",
    "unfenced",
]
