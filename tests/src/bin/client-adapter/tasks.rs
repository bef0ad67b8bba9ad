//! Runs workers and their steps, and follows tasks.

use std::collections::BTreeMap;

use atomix::queue::{Attempt, Outcome, Step, TaskHistory};
use atomix::{Error, Index};
use serde_json::{Value, json};

use crate::Adapter;
use crate::calls::Guards;
use crate::scope::{Returned, Scope};

impl Adapter {
    pub(crate) async fn work(&'static self, concurrency: usize, undoes: bool) -> Result<(), Error> {
        let handler = move |task: String, attempt: Attempt| {
            let greeting = json!({"scope": "task", "task": task, "attempt": attempt.number()});
            self.serve(greeting, Guards::of_task(attempt))
        };
        let undo = move |task: String, attempt: Attempt, history: TaskHistory| async move {
            let mut steps = BTreeMap::new();
            for step in history.steps.iter().filter(|step| !step.is_sleep) {
                steps.insert(&step.name, step.output::<String>()?);
            }
            let outcome = name_of(history.outcome);
            let greeting = json!({"scope": "undo", "task": task, "outcome": outcome, "steps": steps});
            self.serve(greeting, Guards::of_task(attempt)).await.map(drop)
        };
        let worker = self.tasks.worker().concurrency(concurrency).returning::<Option<String>>();
        let worker = if undoes { worker.undo(undo) } else { worker };
        match worker.run_spawned(handler).await? {}
    }

    pub(crate) async fn step(&'static self, name: &str, guards: &Guards) -> Returned {
        let work = |step: Step| {
            let (greeting, mut guards) = (json!({"scope": "step", "key": step.key()}), guards.clone());
            guards.step = Some(step);
            self.serve(greeting, guards)
        };
        guards.attempt().step(name, work).await
    }

    pub(crate) async fn result(&self, id: &str) -> Result<Value, Error> {
        Ok(json!(self.tasks.result::<Option<String>>(index(id)).await?))
    }

    pub(crate) async fn follow_task(&self, id: &str, scope: &mut Scope) -> Result<Value, Error> {
        let mut follower = self.tasks.follow(index(id));
        while let Some(status) = follower.next().await? {
            scope.reply(Ok(json!([name_of(status.outcome), status.progress::<String>()?]))).await;
        }
        Ok(Value::Null)
    }
}

fn index(id: &str) -> Index {
    Index(id.parse().expect("a task's ID"))
}

fn name_of(outcome: Option<Outcome>) -> &'static str {
    match outcome {
        None => "pending",
        Some(Outcome::Done) => "done",
        Some(Outcome::Dead) => "dead",
        Some(_) => "removed",
    }
}
