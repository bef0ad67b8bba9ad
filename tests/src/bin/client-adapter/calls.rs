//! Runs the commands of callers, lock holders and task handlers.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use atomix::queue::{Attempt, Step};
use atomix::shards::Shard;
use atomix::{Error, Fencing, FencingToken};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::scope::{self, Command, Returned, Scope};
use crate::{Adapter, User};

/// The guards that a scope runs under. Rust doesn't fence implicitly, so the adapter passes them along.
#[derive(Clone, Default)]
pub(crate) struct Guards {
    pub(crate) tokens: Vec<FencingToken>,
    attempt: Option<Attempt>,
    pub(crate) step: Option<Step>,
    shard: Option<Shard>,
}

impl Guards {
    pub(crate) fn of_task(attempt: Attempt) -> Self {
        Guards { tokens: vec![attempt.fencing_token()], attempt: Some(attempt), ..Guards::default() }
    }

    pub(crate) fn attempt(&self) -> &Attempt {
        self.attempt.as_ref().expect("a task's handler")
    }

    pub(crate) fn and(&self, guard: &impl Fencing) -> Self {
        let mut guards = self.clone();
        guards.tokens.push(guard.fencing_token());
        guards
    }
}

/// Returns `handle`, fenced by the guard in `guards` if there is one.
macro_rules! fenced {
    ($handle:expr, $guards:expr) => {
        $guards.tokens.last().map_or_else(|| $handle.clone(), |token| $handle.fenced(token))
    };
}
pub(crate) use fenced;

pub(crate) fn with_note(user: Option<User>, note: &str) -> Option<User> {
    let mut notes = user.map(|user| user.notes).unwrap_or_default();
    notes.push(note.into());
    Some(User { notes })
}

impl Adapter {
    /// Opens a scope and runs its commands. The future is boxed because scopes nest.
    pub(crate) fn serve(
        &'static self,
        greeting: Value,
        guards: Guards,
    ) -> Pin<Box<dyn Future<Output = Returned> + Send>> {
        Box::pin(async move {
            let mut scope = Scope::open(&self.runner, greeting).await;
            loop {
                let result = match scope.next().await {
                    Command::Return { result, value } => return result.with(value),
                    Command::Step { name } => Ok(json!(self.step(&name, &guards).await?)),
                    Command::Sleep { name, seconds } => {
                        guards.attempt().sleep(&name, Duration::from_secs(seconds)).await?;
                        Ok(Value::Null)
                    }
                    Command::FollowTask { id } => self.follow_task(&id, &mut scope).await,
                    Command::AwaitStop => {
                        guards.shard.as_ref().expect("a shard's handler").stopping().await;
                        return Ok(None);
                    }
                    Command::Watch => self.watch(&mut scope).await,
                    Command::View => self.view(&mut scope).await,
                    Command::Subscribe => self.subscribe(&mut scope).await,
                    Command::Follow { after } => self.follow(&after, &mut scope).await,
                    command => self.call(command, &guards).await,
                };
                scope.reply(result).await;
            }
        })
    }

    async fn call(&'static self, command: Command, guards: &Guards) -> Result<Value, Error> {
        // A handle carries only one fence, and task queues and topics have no fenced handles.
        let needs_transaction = match command {
            Command::Put { .. } | Command::Add | Command::Update { .. } => guards.tokens.len() > 1,
            Command::Submit { .. } | Command::Publish { .. } => !guards.tokens.is_empty(),
            _ => false,
        };
        if needs_transaction {
            return self.commit_alone(command, guards).await;
        }
        match command {
            Command::Get { key } => return Ok(json!(self.map.get(&key).await?)),
            Command::Put { key, value } => _ = fenced!(self.map, guards).put(&key, &value).await?,
            Command::Add => _ = fenced!(self.counter, guards).add_and_get(1).await?,
            Command::Update { key, note } => {
                fenced!(self.users, guards).update(&key, |user| with_note(user, &note)).await?;
            }
            Command::Submit { task } => self.tasks.submit(&task).await?,
            Command::Publish { message } => _ = self.topic.publish(&message).await?,
            Command::Transact => self.transact(guards).await?,
            Command::Process => self.process(guards).await?,
            Command::Lock => self.hold_lock(guards).await?,
            Command::Work { concurrency, undo } => self.work(concurrency, undo).await?,
            Command::Progress { value } => return Ok(json!(guards.attempt().progress(&value).await?)),
            Command::Result { id } => return self.result(&id).await,
            Command::Join { name, shards } => self.join(&name, shards).await?,
            // The client cancels the scope's future when it loses the guard.
            Command::AwaitLoss => pending().await,
            Command::Block => block_in_place(|| scope::block(&self.runner)).expect("the runner is there"),
            other => return self.call_resource(other, guards).await,
        }
        Ok(Value::Null)
    }

    async fn hold_lock(&'static self, guards: &Guards) -> Result<(), Error> {
        let guard = self.lock.lock().await?;
        let greeting = json!({"scope": "lock", "token": u64::from(guard.token())});
        _ = guard.run(self.serve(greeting, guards.and(&guard))).await?;
        Ok(guard.unlock().await?)
    }

    async fn join(&'static self, name: &str, count: u32) -> Result<(), Error> {
        let handler = move |shard: Shard| async move {
            let (id, token) = (shard.id().number(), u64::from(shard.token()));
            let guards =
                Guards { tokens: vec![shard.fencing_token()], shard: Some(shard), ..Guards::default() };
            _ = self.serve(json!({"scope": "shard", "shard": id, "token": token}), guards).await;
            Ok(())
        };
        let shards = self.atomix.shards::<String>(&format!("{}/shards", self.path), count).await?;
        Ok(shards.member(name, &String::new()).grace(Duration::ZERO).run_spawned(handler).await?)
    }
}
