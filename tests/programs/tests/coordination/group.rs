//! Checks that group members agree on the membership, and run each remote task at most once, even under
//! faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::coordination::group::{MemberChange, MemberStream, Status, Task, Tasks};
use atomix::{Atomix, DistributedMembershipGroup, GroupError, GroupMember, Session};
use atomix_programs::{in_steps, is_confirmed, simulate_known};
use atomix_sim::{Result, mark, now};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::coordination::client::{Client, PROGRAMS, at_once, earliest_after, exercise, expect, lasts_until};
use crate::coordination::ledger::{Ledger, Message};

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "group.join", "group.join_with", "group.join_as", "group.set_data", "group.leave", "group.left",
    "group.remove", "group.members", "group.view", "group.on_change", "group.on_join", "group.on_leave",
    "group.on_status", "group.serve", "member.execute", "member.schedule", "scheduled.result",
    "scheduled.cancel", "group: a member is flooded",
];
const FORGET_AFTER: Duration = Duration::from_secs(1);

#[test]
fn members_agree_and_run_tasks_at_most_once() {
    simulate_known(MARKS, 10, &[10], |world| exercise(world, Model::default(), program, audit));
}

/// The data of a member is a version, which grows with each change.
type Group = DistributedMembershipGroup<u64>;
type Member = GroupMember<u64>;
type Listing = BTreeMap<String, (Option<u64>, Status)>;

/// A task that returns its message.
#[derive(Serialize, Deserialize)]
struct Echo {
    message: Message,
    /// True time before which the task must not run.
    earliest: Duration,
}

impl Task for Echo {
    const NAME: &'static str = "echo";
    type Output = Message;
}

/// A task that hangs if it says so.
#[derive(Serialize, Deserialize)]
struct Fetch {
    hangs: bool,
}

impl Task for Fetch {
    const NAME: &'static str = "fetch";
    type Output = ();
}

#[derive(Default)]
struct Model {
    ledger: Ledger,
    version: Cell<u64>,
    /// The members that each confirmed view must have.
    promises: RefCell<BTreeMap<String, Promise>>,
    /// Ids that a client has tried to remove or to take over. That can take effect at any later time.
    contested: RefCell<BTreeSet<String>>,
    /// Ids of the members that have left.
    gone: RefCell<BTreeSet<String>>,
    /// The id and the view of each program that rests.
    resting: RefCell<BTreeMap<String, (String, Listing)>>,
}

#[derive(Clone, Copy)]
struct Promise {
    version: u64,
    /// True time until which the member neither leaves nor loses its session.
    until: Duration,
}

impl Model {
    fn next_version(&self) -> u64 {
        self.version.set(self.version.get() + 1);
        self.version.get()
    }

    fn is_contested(&self, id: &str) -> bool {
        self.contested.borrow().contains(id)
    }

    /// Checks that `find` has each promised member.
    fn check(&self, promises: &BTreeMap<String, Promise>, find: impl Fn(&str) -> Option<Member>) {
        for (id, promise) in
            promises.iter().filter(|(id, promise)| promise.until > now() && !self.is_contested(id))
        {
            let found = find(id);
            let is_kept = found.as_ref().is_some_and(|member| is_alive_with(member, promise.version));
            assert!(is_kept, "{id} with version {} is listed as {found:?}", promise.version);
        }
    }
}

fn is_alive_with(member: &Member, version: u64) -> bool {
    member.status() == Status::Alive && member.data().is_ok_and(|found| found >= version)
}

fn entry(member: &Member) -> (String, (Option<u64>, Status)) {
    (member.id().into(), (member.data().ok(), member.status()))
}

fn listing(members: &[Member]) -> Listing {
    members.iter().map(entry).collect()
}

async fn program(client: &Client, model: &Model) -> Result {
    let group: Group = client.atomix.group("/group").await?.forget_after(FORGET_AFTER);
    assert_eq!(group.path(), "/group");
    let membership = async {
        client.repeat("membership", async || be_member(client, model, &group).await).await;
        assert_eq!(rest(client, model, &group).await.map_err(|error| error.to_string()), Ok(()));
    };
    let activities = async {
        tokio::join!(
            membership,
            serve(client, model, &group),
            client.repeat("follow", async || follow(client, model, &group).await),
            client.repeat("list", async || list_and_remove(client, model, &group).await),
            client.repeat("visit", async || visit(client, model).await),
            client.repeat("flood", async || flood(client, &group).await),
            client.repeat("ask", async || ask(client, model, &group).await),
        )
    };
    client.run(Box::pin(activities)).await
}

/// Stays a member, and reports the view to the auditor.
async fn rest(client: &Client, model: &Model, group: &Group) -> Result {
    group.leave().await?;
    let member = group.join().await?;
    let view = group.view().await?;
    loop {
        let report = (member.id().into(), listing(&view.all()?));
        model.resting.borrow_mut().insert(client.process.name(), report);
        sleep(Duration::from_millis(250)).await;
    }
}

/// Checks that only the resting programs are members, that their views agree, and that each runs tasks.
async fn audit(atomix: &Atomix, model: &Model) -> Result {
    let members = atomix.group::<u64>("/group").await?.members().await?;
    let found = listing(&members);
    let resting = model.resting.borrow().clone();
    expect("resting programs", resting.len(), PROGRAMS)?;
    expect("members", found.keys().collect::<BTreeSet<_>>(), resting.values().map(|(id, _)| id).collect())?;
    resting.iter().try_for_each(|(program, (_, view))| expect(program, view, &found))?;
    for member in members {
        let task = Echo { message: model.ledger.message(0), earliest: now() };
        model.ledger.answered(task.message.number, member.execute(&task).await)?;
        member.execute(&Fetch { hangs: false }).await?;
    }
    Ok(())
}

/// Joins, changes its data a few times, and leaves.
async fn be_member(client: &Client, model: &Model, group: &Group) -> Result {
    // An earlier step may have failed before it left.
    group.leave().await?;
    let session = client.session().await?;
    let (member, mut version) = join(client, model, group).await?;
    let id = member.id();
    info!(id, version, "has joined");
    for _ in 0..client.random(1..5) {
        if stay(client, model, group, &*session, (id, version)).await {
            assert!(model.is_contested(id) || !client.recovers, "{id} has ended without a cause");
            mark("group.left");
            return Ok(());
        }
        version = set_data(model, group).await.unwrap_or(version);
        // A client that has recovered joins again by itself, with its data.
        while !model.is_contested(id) && !is_listed(group, id, version).await {
            sleep(Duration::from_millis(200)).await;
        }
    }
    if group.leave().await? {
        info!(id, "has left");
        mark("group.leave");
        model.gone.borrow_mut().insert(id.into());
    }
    Ok(())
}

/// Tries to change the data, also during a recovery. Returns the new version, or `None` if the client is no
/// member.
async fn set_data(model: &Model, group: &Group) -> Option<u64> {
    loop {
        let version = model.next_version();
        match group.set_data(&version).await {
            Ok(()) => {
                mark("group.set_data");
                return Some(version);
            }
            Err(GroupError::NoMember) => return None,
            Err(GroupError::Resource(_)) => sleep(Duration::from_millis(20)).await,
            Err(error) => panic!("small data is refused: {error}"),
        }
    }
}

async fn is_listed(group: &Group, id: &str, version: u64) -> bool {
    let members = group.members().await.unwrap_or_default();
    members.iter().any(|member| member.id() == id && is_alive_with(member, version))
}

/// Sometimes joins through a second handle, and drops it. The member dies, and the group forgets it.
async fn visit(client: &Client, model: &Model) -> Result {
    if client.one_in(12) {
        let group = client.atomix.create::<Group>("/group").await?.forget_after(FORGET_AFTER);
        let version = model.next_version();
        client.impatiently(group.join_as(&format!("visitor-{version}"), &version)).await.transpose()?;
    }
    Ok(())
}

/// Joins in a drawn way. Returns the member and its version.
async fn join(client: &Client, model: &Model, group: &Group) -> Result<(Member, u64)> {
    let version = model.next_version();
    let id = match client.random(0..6) {
        0 => return Ok((group.join().await.inspect(|_| mark("group.join"))?, 0)),
        1 | 2 => return Ok((group.join_with(&version).await.inspect(|_| mark("group.join_with"))?, version)),
        3 | 4 => format!("seat-{version}"),
        _ => contest(client, model, group.view().await?.all()?).unwrap_or_else(|| format!("seat-{version}")),
    };
    Ok((group.join_as(&id, &version).await.inspect(|_| mark("group.join_as"))?, version))
}

/// Draws the id of a member to remove or to take over.
fn contest(client: &Client, model: &Model, members: Vec<Member>) -> Option<String> {
    let id = client.choose(members)?.id().to_owned();
    info!(id, "contests");
    model.contested.borrow_mut().insert(id.clone());
    Some(id)
}

/// Promises to stay a member for a drawn time. Returns whether the membership has ended meanwhile.
async fn stay(
    client: &Client,
    model: &Model,
    group: &Group,
    session: &dyn Session,
    (id, version): (&str, u64),
) -> bool {
    let time = client.millis(100..1_200);
    let until = lasts_until(session).min(earliest_after(time));
    model.promises.borrow_mut().insert(id.into(), Promise { version, until });
    timeout(time, group.left()).await.is_ok()
}

/// Checks the local view for a while. The streams must report exactly its changes.
async fn follow(client: &Client, model: &Model, group: &Group) -> Result {
    let view = group.view().await?;
    let mut changes = group.on_change().await?;
    let mut joined = group.on_join().await?;
    let mut left = group.on_leave().await?;
    let mut status = group.on_status().await?;
    let mut copy = listing(&view.all()?);
    let end = now() + client.reading_time();
    while now() < end {
        sleep(client.millis(0..100)).await;
        while let Some(change) = at_once(changes.next()).await {
            let (before, now) = match change? {
                MemberChange::Joined(now) => (None, Some(now)),
                MemberChange::Changed { before, now } => (Some(before), Some(now)),
                MemberChange::Left(before) => (Some(before), None),
                change => panic!("unknown change {change:?}"),
            };
            match (&before, &now) {
                (None, Some(now)) => assert_next("group.on_join", &mut joined, now).await,
                (Some(before), None) => assert_next("group.on_leave", &mut left, before).await,
                (Some(before), Some(now)) if before.status() != now.status() => {
                    assert_next("group.on_status", &mut status, now).await;
                }
                _ => {}
            }
            if let Some((id, before)) = before.as_ref().map(entry) {
                assert_eq!(copy.remove(&id), Some(before), "a change of {id} is missing");
            }
            copy.extend(now.as_ref().map(entry));
            mark("group.on_change");
        }
        assert_eq!(copy, listing(&view.all()?), "the changes do not lead to the view");
        if view.is_confirmed() {
            model.check(&model.promises.borrow(), |id| view.get(id).expect("the view is confirmed"));
            mark("group.view");
        }
    }
    Ok(view.refresh().await?)
}

async fn assert_next(name: &'static str, stream: &mut MemberStream<u64>, expected: &Member) {
    let next = at_once(stream.next()).await.map(|member| member.map(|member| entry(&member)));
    assert_eq!(next, Some(Ok(entry(expected))), "{name} differs from on_change");
    mark(name);
}

/// Checks that `members` has all completed changes. Sometimes removes a member.
async fn list_and_remove(client: &Client, model: &Model, group: &Group) -> Result {
    let promises = model.promises.borrow().clone();
    let gone = model.gone.borrow().clone();
    let members = group.members().await?;
    mark("group.members");
    model.check(&promises, |id| members.iter().find(|member| member.id() == id).cloned());
    for id in members.iter().map(Member::id) {
        assert!(!gone.contains(id) || model.is_contested(id), "{id} is listed after it has left");
    }
    if client.one_in(20)
        && let Some(id) = contest(client, model, members)
        && group.remove(&id).await?
    {
        mark("group.remove");
    }
    Ok(())
}

async fn serve(client: &Client, model: &Model, group: &Group) {
    let ledger = model.ledger.clone();
    let process = client.process;
    let session = client.all_sessions.clone();
    let tasks = Tasks::new().on(move |Echo { message, earliest }| {
        assert!(now() >= earliest, "task {} runs before {earliest:?}", message.number);
        ledger.handle(&message);
        mark("group.serve");
        // Only the start needs a valid session. A handler that has begun may have to react to a lost grant.
        assert!(is_confirmed(&*session), "a handler begins although its session may have expired");
        in_steps(process, || true, async move {
            sleep(Duration::from_millis(message.number % 8 * 20)).await;
            message
        })
    });
    let tasks = tasks.on(async |Fetch { hangs }| {
        if hangs {
            std::future::pending::<()>().await;
        }
    });
    let end = group.serve(tasks).await;
    assert!(!client.recovers, "a client that recovers has stopped serving: {end:?}");
}

/// Has a drawn member run tasks, now or later.
async fn ask(client: &Client, model: &Model, group: &Group) -> Result {
    let member = client.choose(group.view().await?.all()?).ok_or("the group has no member")?;
    if client.one_in(3) {
        return schedule(client, &model.ledger, &member).await;
    }
    let tasks = (0..client.burst()).map(|_| Echo { message: model.ledger.draw(client), earliest: now() });
    let calls: Vec<_> = tasks.map(|task| (task.message.number, member.execute(&task))).collect();
    let mut outcome = Ok(());
    for (number, call) in calls {
        if let Some(output) = client.impatiently(call).await {
            assert!(!matches!(output, Err(GroupError::NoOutput(_))), "task {number} has lost its output");
            outcome = outcome.and(model.ledger.answered(number, output).inspect(|()| mark("member.execute")));
        }
    }
    Ok(outcome?)
}

/// Sometimes fills a drawn member with tasks that hang, and gives them up. They must give way to those of the
/// auditor.
async fn flood(client: &Client, group: &Group) -> Result {
    if client.one_in(120) {
        let member = client.choose(group.members().await?).ok_or("the group has no member")?;
        let _calls: Vec<_> = (0..70).map(|_| member.execute(&Fetch { hangs: true })).collect();
        sleep(client.millis(0..2_000)).await;
        mark("group: a member is flooded");
    }
    Ok(())
}

async fn schedule(client: &Client, ledger: &Ledger, member: &Member) -> Result {
    let delay = client.millis(0..600);
    let task = Echo { message: ledger.draw(client), earliest: earliest_after(delay) };
    let number = task.message.number;
    let scheduled = member.schedule(delay, &task).await.map_err(|error| ledger.failed(number, error))?;
    mark("member.schedule");
    if client.one_in(2) {
        ledger.answered(number, scheduled.result().await)?;
        mark("scheduled.result");
    } else {
        sleep(client.millis(0..600)).await;
        if scheduled.cancel().await? {
            ledger.not_done(number);
            mark("scheduled.cancel");
        }
    }
    Ok(())
}
