//! Runs one row against its own resource.

use std::any::Any;
use std::rc::Rc;
use std::time::Duration;

use atomix::Atomix;
use tokio::time::sleep;

use super::table::Hook;
use super::{Call, Input, Kind, Outcome, PATIENCE, Row, Table, Verdict};

/// Time in which all packets and disk jobs of one step are through.
const MOMENT: Duration = Duration::from_millis(100);

/// A row with its open handle.
#[derive(Clone)]
pub(crate) struct Trial {
    pub(crate) table: Rc<Table>,
    pub(crate) row: Row,
    pub(crate) input: Input,
    handles: Vec<Rc<dyn Any>>,
    beside: Option<Rc<dyn Any>>,
}

impl Trial {
    /// Opens a handle, starts what the table needs beside it, and resets the resource.
    pub(super) async fn begin(table: Rc<Table>, row: Row, input: Input) -> Verdict<Self> {
        let mut trial = Trial::open(table, row, input).await?;
        trial.beside = trial.run(&trial.table.beside, "the table's `beside`").await?;
        trial.reset().await?;
        Ok(trial)
    }

    async fn open(table: Rc<Table>, row: Row, input: Input) -> Verdict<Self> {
        let handle =
            Call::new((table.open)(input.clone()), PATIENCE).finish().await.success("the opening")?;
        Ok(Trial { table, row, input, handles: vec![handle], beside: None })
    }

    /// Opens a further handle of the resource, in this client or another one.
    pub(crate) async fn open_in(&self, atomix: &Atomix) -> Verdict<Self> {
        let input = Input::new(atomix.clone(), self.input.path.clone());
        Trial::open(self.table.clone(), self.row.clone(), input).await
    }

    /// Returns a trial whose row uses the handles of both trials in turn.
    pub(crate) fn in_turn_with(&self, other: &Trial) -> Self {
        Trial { handles: [&self.handles[..], &other.handles].concat(), ..self.clone() }
    }

    /// Returns the row's call. It begins with its first step.
    pub(crate) fn call(&self) -> Call {
        let patience = if self.row.kind == Kind::Waits { 2 * MOMENT } else { PATIENCE };
        Call::new((self.row.code)(self.handles.clone(), self.input.clone()), patience)
    }

    /// Demands the outcome that the row has without a fault.
    pub(crate) fn expect_usual(&self, outcome: Outcome, call: &str) -> Verdict {
        match (self.row.kind, outcome) {
            (Kind::Waits, Outcome::Waits) | (Kind::Calls | Kind::Writes, Outcome::Succeeds(())) => Ok(()),
            (_, outcome) => Err(format!("{call} {outcome}")),
        }
    }

    /// Resets the resource, and demands that the row works.
    pub(crate) async fn works(&self, call: &str) -> Verdict {
        self.reset().await.map_err(|finding| format!("before {call}, {finding}"))?;
        self.expect_usual(self.call().finish().await, call)
    }

    pub(crate) async fn reset(&self) -> Verdict {
        self.try_reset().await.success("the reset")
    }

    pub(crate) async fn try_reset(&self) -> Outcome {
        match self.start(&self.table.reset) {
            Some(mut reset) => reset.finish().await,
            None => Outcome::Succeeds(()),
        }
    }

    pub(crate) async fn contents(&self) -> Verdict<String> {
        Ok(self.run(&self.table.contents, "reading the contents").await?.unwrap_or_default())
    }

    /// Demands that the server soon has no claims.
    pub(crate) async fn expect_no_claims(&self, when: &str) -> Verdict {
        let mut claims = 0;
        for _ in 0..10 {
            claims = self.run(&self.table.claims, "counting the claims").await?.unwrap_or(0);
            if claims == 0 {
                return Ok(());
            }
            self.settle().await;
        }
        Err(format!("{when}, the server keeps {claims} claims"))
    }

    /// Waits until the calls so far have had their effects.
    pub(crate) async fn settle(&self) {
        sleep(MOMENT).await;
    }

    pub(crate) fn reader(&self) -> Option<Call> {
        self.start(&self.table.reader)
    }

    pub(crate) fn order(&self) -> Option<Call<Vec<u64>>> {
        self.start(&self.table.order)
    }

    fn start<T>(&self, hook: &Option<Hook<T>>) -> Option<Call<T>> {
        hook.as_ref().map(|hook| Call::new(hook(self.handles.clone(), self.input.clone()), PATIENCE))
    }

    async fn run<T>(&self, hook: &Option<Hook<T>>, name: &str) -> Verdict<Option<T>> {
        match self.start(hook) {
            Some(mut call) => call.finish().await.success(name).map(Some),
            None => Ok(None),
        }
    }
}
