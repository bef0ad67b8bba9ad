//! Defines, for each kind of grant (such as a lock or a task), which commands acquire and release it, and how
//! it is described to the caller.

use std::collections::BTreeMap;

use atomix::coordination::election::{self, DATA_BYTES, Election};
use atomix::coordination::group::{self, Group};
use atomix::coordination::lock::{Lock, operations as lock};
use atomix::coordination::semaphore::{self, Semaphore};
use atomix::coordination::{GroupError, LockError};
use atomix::queue::op::{self as queue, Assignment, Reader, Retry};
use atomix::queue::{Queue, QueueError, Returned};
use atomix::resource::delegation::{Ask, Call, Loss, Name, Promise, REQUEST, digest, reply_of};
use atomix::resource::encoding::{Any, encode_value};
use atomix::resource::grant::{Denied, Refusal, Verdict, Wait};
use atomix::resource::{Bytes, Operation, Resource};
use atomix::{FencingToken, ResourceError};

use crate::holding::grant::{Cause, Ending, Grant, Kind, LostGrant, Skill, Wanted};
use crate::json::TaskNumber;
use crate::problem::{Code, Problem, Result};

/// The decoder ID that gateways send to the queue when they report that they can't decode a task.
const READER: Reader = Reader(1);

/// A request for a lock, task or other grant, along with what the gateway needs to interpret the response.
pub(super) struct Request {
    pub(super) ask: Ask,
    pub(super) resource_kind: &'static str,
    /// Decodes the resource's reply if the request was neither granted nor queued. Returns `Ok` if the only
    /// reason is that nothing is available yet, as with a held lock or an empty queue.
    pub(super) refusal: fn(&Bytes) -> Result<()>,
}

pub(super) fn name(kind: Kind, path: &str, key: Option<String>) -> Name {
    Name { kind: kind as u8, path: path.into(), key }
}

/// Implements `Request::refusal` for the operation `O`, converting rejections through the error type `E`.
fn refusal<R: Resource, O: Operation<Reply: Into<Verdict<G>>>, G, E: From<Denied> + Into<Problem>>(
    reply: &Bytes,
) -> Result<()> {
    match reply_of::<R, O>(reply)?.into() {
        Verdict::Refused(Refusal::Held) => Ok(()),
        Verdict::Refused(refusal) => Err(E::from(Denied::Refused(refusal)).into()),
        Verdict::Granted(_) | Verdict::Waiting => Err(ResourceError::Undecodable.into()),
    }
}

fn encoded(data: &Any) -> Result<Bytes> {
    Ok(encode_value(data).map_err(|error| error.not_sent())?)
}

impl Request {
    /// Creates a request that uses the `leave` command both to cancel the request and to release the grant.
    pub(super) fn new<R: Resource>(
        name: Name,
        request: Call,
        leave: Call,
        refusal: fn(&Bytes) -> Result<()>,
    ) -> Self {
        let ask = Ask {
            name,
            terms: digest(&[]),
            resource_kind: R::KIND.into(),
            request,
            repeat: None,
            cancel: leave.clone(),
            release: leave,
            is_released_at_close: false,
            max_holdings: 0,
        };
        Request { ask, resource_kind: R::KIND, refusal }
    }

    pub(super) fn contending<R: Resource, O: Operation<Reply: Into<Verdict<()>>>>(
        name: Name,
        request: &O,
        leave: &impl Operation,
    ) -> Self {
        Request::new::<R>(name, Call::of(request), Call::of(leave), refusal::<R, O, (), LockError>)
    }

    fn taking<O: Operation<Reply = Verdict<queue::Given>>>(name: Name, request: &O) -> Self {
        let cancel = Call::of(&queue::Leave { request: REQUEST, because: Returned::Cancelled });
        Request::new::<Queue>(name, Call::of(request), cancel, refusal::<Queue, O, queue::Given, QueueError>)
    }

    /// Sets the parameters that must be the same when the caller repeats the request.
    pub(super) fn with_terms(mut self, terms: &[&[u8]]) -> Self {
        self.ask.terms = digest(terms);
        self
    }

    pub(super) fn of(path: &str, wanted: &Wanted, wait: Wait) -> Result<Self> {
        let (name, request) = (name(wanted.kind(), path, wanted.key()), REQUEST);
        Ok(match wanted {
            Wanted::Lock { is_shared: false } => {
                Request::contending::<Lock, _>(name, &lock::Acquire { wait }, &lock::Leave { request })
            }
            Wanted::Lock { is_shared: true } => {
                Request::contending::<Lock, _>(name, &lock::Share { wait }, &lock::Leave { request })
                    .with_terms(&[b"shared"])
            }
            Wanted::Permits { count, .. } => {
                let acquire = semaphore::op::Acquire { permits: *count, wait };
                Request::contending::<Semaphore, _>(name, &acquire, &semaphore::op::Leave { request })
                    .with_terms(&[&count.to_le_bytes()])
            }
            Wanted::Leadership { data } => Request::candidacy(name, data.as_ref())?,
            Wanted::Membership { id, data } => Request::membership(name, id.clone(), encoded(data)?),
            Wanted::ShardMember { join } => Request::shard_member(name, join),
            Wanted::Item { .. } => {
                let mut take = Request::taking(name, &queue::Take { wait });
                take.ask.release = Call::of(&queue::Leave { request, because: Returned::Failed });
                take
            }
            Wanted::Task { skill, .. } => {
                let (reader, undoes) = (Reader::ANY, *skill == Skill::Undoing);
                let mut take = match skill {
                    Skill::Plain => Request::taking(name, &queue::Claim { wait, reader }),
                    _ => Request::taking(name, &queue::ClaimWith { wait, reader, undoes }),
                };
                take.ask.is_released_at_close = true;
                take
            }
        })
    }

    fn candidacy(name: Name, data: Option<&Any>) -> Result<Self> {
        let leave = election::op::Leave { candidate: REQUEST };
        let Some(data) = data.map(encoded).transpose()? else {
            return Ok(Request::contending::<Election, _>(name, &election::op::Stand {}, &leave));
        };
        if data.len() > DATA_BYTES {
            return Err(LockError::DataTooLarge.into());
        }
        let stand = election::op::StandWith { data: data.clone() };
        Ok(Request::contending::<Election, _>(name, &stand, &leave).with_terms(&[&data]))
    }

    fn membership(name: Name, id: Option<String>, data: Bytes) -> Self {
        use group::op::{How, Join, Leave, Leaving, SetData};
        let terms = digest(id.as_ref().map(String::as_bytes).as_slice());
        let how = id.map_or(How::Temporary, |id| How::Persistent { id, forget_after_ms: None });
        let refusal =
            |reply: &Bytes| Ok(reply_of::<Group, Join>(reply)?.map(drop).map_err(GroupError::from)?);
        let (join, cancel) = (Join { how, data: data.clone() }, Leave { how: Leaving::TakenBack });
        let mut request = Request::new::<Group>(name, Call::of(&join), Call::of(&cancel), refusal);
        request.ask.terms = terms;
        request.ask.repeat = Some(Call::of(&SetData { data }));
        request.ask.release = Call::of(&Leave { how: Leaving::Gone });
        request
    }
}

/// Checks the reply to the `SetData` command, which replaces a member's data when a join is repeated.
pub(super) fn check_repeat(reply: &Bytes) -> Result<()> {
    let has_room = reply_of::<Group, group::op::SetData>(reply)?;
    if has_room { Ok(()) } else { Err(GroupError::from(group::JoinRefusal::Full).into()) }
}

/// Returns the command that tells the queue that an item or task is done or has failed. Returns `None` for a
/// release, because the session already stores the release command.
pub(super) fn report(ending: &Ending) -> Option<Call> {
    match ending {
        Ending::Release => None,
        Ending::Return => Some(Call::of(&queue::Leave { request: REQUEST, because: Returned::Cancelled })),
        Ending::Done => Some(Call::of(&queue::Done { request: REQUEST })),
        Ending::Complete(Ok(result)) => Some(Call::of(&queue::Complete::new(REQUEST, result.clone()))),
        Ending::Complete(dropped) => {
            Some(Call::of(&queue::Complete { request: REQUEST, result: dropped.clone() }))
        }
        Ending::Fail(error, retry) => {
            Some(Call::of(&queue::Fail { request: REQUEST, error: error.to_string(), retry: *retry }))
        }
    }
}

/// Returns the command that puts an item or task back in its queue because its value can't be decoded.
pub(super) fn unreadable(kind: Kind, error: String) -> Call {
    if kind == Kind::Task {
        Call::of(&queue::Fail { request: REQUEST, error, retry: Retry::Unreadable(READER) })
    } else {
        Call::of(&queue::Leave { request: REQUEST, because: Returned::Unreadable })
    }
}

/// Returns the kind of grant that a name refers to, or `None` if only a newer version knows that kind.
pub(super) fn kind_of(name: &Name) -> Option<Kind> {
    Kind::ALL.get(usize::from(name.kind)).copied()
}

/// Describes a loss to the caller, or returns `None` if only a newer version knows its kind of grant.
pub(super) fn describe_loss(Loss { number, name, is_revoked }: Loss) -> Option<LostGrant> {
    let cause = if is_revoked { Cause::Revoked } else { Cause::Withdrawn };
    Some(LostGrant {
        grant: number,
        kind: kind_of(&name)?,
        path: name.path,
        cause,
        idempotency_key: name.key,
    })
}

/// Converts the cluster's `Promise` into the `Grant` that the caller receives, leaving `valid_for_ms` and
/// `data` unset.
pub(super) fn describe(kind: Kind, promise: &Promise) -> Result<Grant> {
    let Promise { number, name, resource, token, details, .. } = promise;
    let fence = token.map(|token| FencingToken { lock: *resource, token });
    let mut grant =
        Grant { idempotency_key: name.key.clone(), ..Grant::new(*number, kind, &name.path, fence) };
    if kind == Kind::Membership {
        grant.member = Some(String::from_utf8_lossy(details).into());
    }
    if kind == Kind::Shard {
        return super::shards::describe(grant, details);
    }
    if kind.is_taken() {
        let (Assignment { id, attempt, is_last, key, extras }, marks) =
            Assignment::decode(details).map_err(|error| Problem::new(Code::Unreadable, error))?;
        grant.attempt = Some(attempt);
        grant.is_undo = marks.is_undo.then_some(true);
        grant.keeps_result = (kind == Kind::Task).then_some(marks.keeps_result);
        if kind == Kind::Task {
            let headers = Some(BTreeMap::from_iter(extras.headers)).filter(|headers| !headers.is_empty());
            let (task, is_last_attempt) = (Some(TaskNumber(id.0)), Some(is_last));
            let task_text = Some(id.0.to_string());
            grant = Grant { task, task_text, is_last_attempt, key, group: extras.group, headers, ..grant };
        }
    }
    Ok(grant)
}
