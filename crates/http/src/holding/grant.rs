//! What a caller can ask for, what it gets, and how it gives that back.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::FencingToken;
use atomix::queue::Failure;
use atomix::queue::op::Retry;
use atomix::resource::encoding::Any;
use atomix::resource::limits::CLOCK_DRIFT;
use serde::Serialize;
use utoipa::ToSchema;

use crate::request::Fence;
use crate::request::json::Data;

/// The grant that a caller asks for.
#[derive(Clone)]
pub(super) enum Wanted {
    Lock {
        is_shared: bool,
    },
    /// `count` permits, of a semaphore that has `permits` in all.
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
    },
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
        }
    }

    /// Returns the idempotency key of a take.
    pub(super) fn key(&self) -> Option<String> {
        if let Wanted::Item { key } | Wanted::Task { key } = self { Some(key.clone()) } else { None }
    }
}

/// How a caller ends a grant. For a grant that is not taken from a queue, all are the same.
pub(super) enum Ending {
    Release,
    Done,
    Fail(Failure, Retry),
}

impl Ending {
    /// The names of the endings, by their codes.
    pub(super) const NAMES: [&str; 3] = ["released", "done", "failed"];

    /// Returns the number under which a delegated session remembers the ending.
    pub(super) fn code(&self) -> u8 {
        match self {
            Ending::Release => 0,
            Ending::Done => atomix::resource::delegation::DONE,
            Ending::Fail(..) => 2,
        }
    }

    pub(super) fn name(&self) -> &'static str {
        Ending::NAMES[usize::from(self.code())]
    }
}

/// What a grant gives.
// Delegated sessions keep the number of a variant, so a new one goes to the end.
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
}

impl Kind {
    pub(super) const ALL: [Kind; 6] =
        [Kind::Lock, Kind::Permits, Kind::Leadership, Kind::Membership, Kind::Item, Kind::Task];

    pub(super) fn is_taken(self) -> bool {
        matches!(self, Kind::Item | Kind::Task)
    }
}

/// Why a grant is lost. `revoked`: an operator has revoked it. `withdrawn`: the resource has taken it back,
/// as at an eviction, a deletion, or the end of a patience. `lapsed`: the cluster has not confirmed the
/// session in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = LossCause)]
pub(super) enum Cause {
    Revoked,
    Withdrawn,
    Lapsed,
}

/// Something that a session holds.
#[derive(Serialize, ToSchema)]
pub(super) struct Grant {
    /// Names the grant in its session. Each `PUT` gives it a new number, and only the newest one releases it.
    pub(super) grant: u64,
    pub(super) kind: Kind,
    pub(super) path: String,
    /// Milliseconds for which no other client gets it. Count them from the moment before you sent the
    /// request.
    pub(super) valid_for_ms: u64,
    /// The fencing token of an exclusive lock, a leadership or a task. A later holder has a greater one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<u64>,
    /// The digits of `token`. JavaScript may round the token of a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token_text: Option<String>,
    /// The token as the header `Atomix-Fence` takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fence: Option<String>,
    /// The id of a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) member: Option<String>,
    /// The id of a task. It is the same in all attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) task: Option<u64>,
    /// The digits of `task`. Prefer them, because JavaScript may round the number.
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
    /// The number of this attempt at an item or a task, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attempt: Option<u32>,
    /// Whether the task is dead if this attempt fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_last_attempt: Option<bool>,
    /// The `Idempotency-Key` of the request that took an item or a task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) idempotency_key: Option<String>,
    /// The item or the task. A renewal leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Data>,
}

impl Grant {
    /// Returns a grant without a validity, and with no more details than its fencing token.
    pub(super) fn new(grant: u64, kind: Kind, path: &str, fence: Option<FencingToken>) -> Self {
        Grant {
            grant,
            kind,
            path: path.into(),
            valid_for_ms: 0,
            token: fence.map(|fence| fence.token.0),
            token_text: fence.map(|fence| fence.token.0.to_string()),
            fence: fence.map(|fence| Fence(fence).to_string()),
            member: None,
            task: None,
            task_text: None,
            key: None,
            group: None,
            headers: None,
            attempt: None,
            is_last_attempt: None,
            idempotency_key: None,
            data: None,
        }
    }
}

/// The answer to a renewal.
#[derive(Serialize, ToSchema)]
pub(super) struct Renewal {
    /// Milliseconds for which the session stays. Count them from the moment before you sent the request.
    pub(super) valid_for_ms: u64,
    /// All that the session holds. A grant that is missing here has not been renewed.
    pub(super) grants: Vec<Grant>,
    /// Grants that were lost lately. Stop using each, and release it, so that the next holder need not wait.
    pub(super) lost: Vec<LostGrant>,
}

/// A grant that is renewed no more.
#[derive(Serialize, ToSchema)]
pub(super) struct LostGrant {
    pub(super) grant: u64,
    pub(super) kind: Kind,
    pub(super) path: String,
    pub(super) cause: Cause,
}

/// Returns a time that surely passes on one clock before `time` has passed on another.
pub(super) fn despite_drift(time: Duration) -> Duration {
    time.mul_f64((1.0 - CLOCK_DRIFT) / (1.0 + CLOCK_DRIFT))
}
