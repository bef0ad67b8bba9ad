# Generated from aio/__init__.py by tools/generate.py. Don't edit.
"""The Atomix client and its resource handles.

Each class exists in two versions with the same API: a synchronous one in `atomix_client`, and one for asyncio
in `atomix_client.aio`. Both versions use the error, option and result types in `atomix_client`.
"""

from ._attempt import Attempt, AttemptWithin
from ._client import Client
from ._coordination import Election, Group, Lock, Membership, Semaphore
from ._grant import Claim, Grant, Guard
from ._ids import IdGenerator
from ._journal import Follower, Journal, JournalWithin
from ._journal_reader import Reader, ReaderWithin
from ._map import Map, MapWithin
from ._multimap import MultiMap, MultiMapWithin
from ._queue import Queue, QueueWithin, Taken
from ._rate_limiter import RateLimiter
from ._rejoining import RejoiningMembership
from ._schedules import RunningSchedule
from ._set import Set, SetWithin
from ._shard_member import Shard, ShardMember
from ._shards import Shards
from ._steps import Step, StepWithin
from ._tasks import TaskQueue
from ._tasks_within import TaskQueueWithin
from ._topic import Topic, TopicWithin
from ._transaction import Transaction
from ._variables import Number, NumberWithin, Value, ValueWithin
from ._watch import View, Watch
from ._worker import Worker

__all__ = [
    "Attempt",
    "AttemptWithin",
    "Claim",
    "Client",
    "Election",
    "Follower",
    "Grant",
    "Group",
    "Guard",
    "IdGenerator",
    "Journal",
    "JournalWithin",
    "Lock",
    "Map",
    "MapWithin",
    "Membership",
    "MultiMap",
    "MultiMapWithin",
    "Number",
    "NumberWithin",
    "Queue",
    "QueueWithin",
    "RateLimiter",
    "Reader",
    "ReaderWithin",
    "RejoiningMembership",
    "RunningSchedule",
    "Semaphore",
    "Set",
    "SetWithin",
    "Shard",
    "ShardMember",
    "Shards",
    "Step",
    "StepWithin",
    "Taken",
    "TaskQueue",
    "TaskQueueWithin",
    "Topic",
    "TopicWithin",
    "Transaction",
    "Value",
    "ValueWithin",
    "View",
    "Watch",
    "Worker",
]
