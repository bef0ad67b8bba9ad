//! Types for requesting, describing and releasing a *grant*, which is something that a session holds, such as
//! a lock or a task.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::FencingToken;
use atomix::queue::op::Retry;
use atomix::queue::{Dropped, Failure};
use atomix::resource::encoding::Any;
use atomix::resource::limits::CLOCK_DRIFT;
use atomix::shards::op::JoinWith;
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::json::TaskNumber;
use crate::problem::Code;
use crate::request::json::Data;

/// The grant that a caller requests.
pub(super) enum Wanted {
    Lock {
        is_shared: bool,
    },
    /// `count` permits from a semaphore whose total is `permits`.
    Permits {
        permits: Option<u32>,
        count: u32,
    },
    Leadership {
        data: Option<Any>,
    },
    Membership {
        id: Option<String>,
        data: Any,
    },
    Item {
        key: String,
    },
    Task {
        key: String,
        skill: Skill,
    },
    ShardMember {
        join: JoinWith,
    },
}

/// The tasks that a worker can handle. Each variant includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Skill {
    /// Tasks that have no steps.
    Plain,
    Steps,
    Undoing,
}

impl Wanted {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Wanted::Lock { .. } => Kind::Lock,
            Wanted::Permits { .. } => Kind::Permits,
            Wanted::Leadership { .. } => Kind::Leadership,
            Wanted::Membership { .. } => Kind::Membership,
            Wanted::Item { .. } => Kind::Item,
            Wanted::Task { .. } => Kind::Task,
            Wanted::ShardMember { .. } => Kind::ShardMember,
        }
    }

    /// Returns what to request instead from a cluster that doesn't support this request yet.
    pub(super) fn before_upgrade(&self) -> Option<Self> {
        let Wanted::Task { key, skill: Skill::Steps } = self else { return None };
        Some(Wanted::Task { key: key.clone(), skill: Skill::Plain })
    }

    /// Returns the idempotency key if this is a request to take an item or task.
    pub(super) fn key(&self) -> Option<String> {
        if let Wanted::Item { key } | Wanted::Task { key, .. } = self { Some(key.clone()) } else { None }
    }
}

/// How a caller gives up something that it holds. The distinction only matters for queue items and tasks.
pub(super) enum Ending {
    Release,
    Done,
    /// Completes a task with its encoded result, or with the reason why it has none.
    Complete(Result<Bytes, Dropped>),
    Fail(Failure, Retry),
    /// Returns an item without counting the attempt, which `Release` would.
    Return,
}

impl Ending {
    /// The name of each `Ending` variant, indexed by the result of `code`.
    pub(super) const NAMES: [&str; 5] = ["released", "done", "failed", "postponed", "returned"];

    /// Returns what to report instead after the cluster rejected this ending with `code`, if the task's result
    /// may be the cause.
    pub(super) fn without_result(&self, code: Code) -> Option<Ending> {
        match (self, code) {
            (Ending::Complete(Ok(_)), Code::TooLarge) => Some(Ending::Complete(Err(Dropped::TooLarge))),
            (Ending::Complete(Ok(_)), Code::Full) => Some(Ending::Complete(Err(Dropped::NoRoom))),
            (Ending::Complete(_), Code::Full | Code::NeedsUpgrade | Code::Forbidden) => Some(Ending::Done),
            _ => None,
        }
    }

    /// Returns the number that represents this variant in a delegated session's stored state.
    pub(super) fn code(&self) -> u8 {
        match self {
            Ending::Release => 0,
            Ending::Done | Ending::Complete(_) => atomix::resource::delegation::DONE,
            Ending::Fail(_, Retry::Postponed(_)) => 3,
            Ending::Fail(..) => 2,
            Ending::Return => 4,
        }
    }
}

/// What a grant gives.
// Delegated sessions store each variant's discriminant, so you must add new variants at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = GrantKind)]
pub(super) enum Kind {
    Lock,
    Permits,
    Leadership,
    Membership,
    Item,
    Task,
    ShardMember,
    Shard,
}

impl Kind {
    pub(super) const ALL: [Kind; 8] = [
        Kind::Lock,
        Kind::Permits,
        Kind::Leadership,
        Kind::Membership,
        Kind::Item,
        Kind::Task,
        Kind::ShardMember,
        Kind::Shard,
    ];

    pub(super) fn is_taken(self) -> bool {
        matches!(self, Kind::Item | Kind::Task)
    }
}

/// Why a grant was lost. `revoked` means that an operator revoked it. `withdrawn` means that the resource
/// took it back, for example after an eviction, a deletion or a task's visibility timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = LossCause)]
pub(super) enum Cause {
    Revoked,
    Withdrawn,
}

/// Something that a session holds: a lock, permits, leadership, a membership, an item, a task or a shard.
#[derive(Serialize, ToSchema)]
pub(super) struct Grant {
    /// Identifies the grant within its session. Each `PUT` returns a new number, and you must use the latest
    /// one to release the grant.
    pub(super) grant: u64,
    pub(super) kind: Kind,
    pub(super) path: String,
    /// How long you are guaranteed to remain the holder, in milliseconds. Measure this from just before you
    /// sent the request.
    pub(super) valid_for_ms: u64,
    /// The fencing token of an exclusive lock, a leadership, a task or a shard. Each new holder gets a higher
    /// one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<TaskNumber>,
    /// `token`, always as a string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token_text: Option<String>,
    /// The value to send in the `Atomix-Fence` header to make a fenced write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fence: Option<String>,
    /// The ID of the group member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) member: Option<String>,
    /// The number or name of the shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard: Option<Value>,
    /// The total number of shards, unless they are named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) shard_count: Option<u32>,
    /// Whether the shard has to move. You still own it, so save your progress, and then release it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_stopping: Option<bool>,
    /// The ID of the task, which is the same for every attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) task: Option<TaskNumber>,
    /// `task`, always as a string.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) task_text: Option<String>,
    /// The key with which a task was submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The group of a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    /// The headers of a task, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) headers: Option<BTreeMap<String, String>>,
    /// Which attempt at the item or task this is, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attempt: Option<u32>,
    /// Whether this is the last attempt. If the last attempt fails, the task becomes dead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_last_attempt: Option<bool>,
    /// Present if you must undo the task instead of running it. You only get such a task with `undo=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_undo: Option<bool>,
    /// Whether the submitter or the queue's settings ask for the task's result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keeps_result: Option<bool>,
    /// How long the task had been due when this attempt began, in milliseconds. Only present if you took the
    /// task with `Prefer: timing`, and the time is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) waited_ms: Option<u64>,
    /// The `Idempotency-Key` of the request that took an item or a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) idempotency_key: Option<String>,
    /// The content of the item or task. Omitted in the response to a session renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Data>,
}

impl Grant {
    /// Creates a grant with a `valid_for_ms` of zero and no optional fields other than the fencing token.
    pub(super) fn new(grant: u64, kind: Kind, path: &str, fence: Option<FencingToken>) -> Self {
        Grant {
            grant,
            kind,
            path: path.into(),
            valid_for_ms: 0,
            token: fence.map(|fence| TaskNumber(fence.token.0)),
            token_text: fence.map(|fence| fence.token.0.to_string()),
            fence: fence.map(|fence| fence.to_string()),
            member: None,
            shard: None,
            shard_count: None,
            is_stopping: None,
            task: None,
            task_text: None,
            key: None,
            group: None,
            headers: None,
            attempt: None,
            is_last_attempt: None,
            is_undo: None,
            keeps_result: None,
            waited_ms: None,
            idempotency_key: None,
            data: None,
        }
    }
}

/// The response to a session renewal.
#[derive(Serialize, ToSchema)]
pub(super) struct Renewal {
    /// How long the session remains valid, in milliseconds. Measure this from just before you sent the
    /// request.
    pub(super) valid_for_ms: u64,
    /// Everything that the session holds. A grant that isn't listed here wasn't renewed.
    pub(super) grants: Vec<Grant>,
    /// Grants that were lost recently. Stop using each one and release it, so that the next holder doesn't
    /// have to wait. An aborted task holds up its group and its key until you do.
    pub(super) lost: Vec<LostGrant>,
}

/// A grant that the session has lost.
#[derive(Serialize, ToSchema)]
pub(super) struct LostGrant {
    pub(super) grant: u64,
    pub(super) kind: Kind,
    pub(super) path: String,
    pub(super) cause: Cause,
    /// The `Idempotency-Key` of the request that took an item or a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) idempotency_key: Option<String>,
}

/// Shortens `time` to allow for clock drift. Even on the slowest allowed clock, the shortened time runs out
/// before `time` does on the fastest one.
pub(super) fn shorten_for_drift(time: Duration) -> Duration {
    time.mul_f64((1.0 - CLOCK_DRIFT) / (1.0 + CLOCK_DRIFT))
}
