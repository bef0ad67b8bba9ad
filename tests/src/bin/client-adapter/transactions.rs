//! Runs the commands of transactions.

use atomix::{Error, Transaction};
use serde_json::{Value, json};

use crate::Adapter;
use crate::calls::{Guards, with_note};
use crate::journals::{READER, position};
use crate::scope::{Command, Ending, Scope};

impl Adapter {
    /// Opens a scope for each run of the transaction's closure.
    pub(crate) async fn transact(&'static self, guards: &Guards) -> Result<(), Error> {
        let closure = |txn: Transaction| async move {
            self.serve_within(&txn, json!({"scope": "transaction"}), guards).await
        };
        Transaction::try_run(closure).await
    }

    /// Opens a scope whose commands are part of `txn`.
    pub(crate) async fn serve_within(
        &self,
        txn: &Transaction,
        greeting: Value,
        guards: &Guards,
    ) -> Result<(), Error> {
        require(txn, guards);
        let mut scope = Scope::open(&self.runner, greeting).await;
        loop {
            match scope.next().await {
                Command::Return { result: Ending::Done, .. } => return Ok(()),
                Command::Return { .. } => return Err(Error::Settings("the scenario says so".into())),
                command => scope.reply(Ok(self.within(txn, command, guards).await?)).await,
            }
        }
    }

    /// Makes one write in a transaction that requires all of `guards`.
    pub(crate) async fn commit_alone(&self, command: Command, guards: &Guards) -> Result<Value, Error> {
        let txn = Transaction::new();
        require(&txn, guards);
        let result = self.within(&txn, command, guards).await?;
        txn.commit().await?;
        Ok(result)
    }

    async fn within(&self, txn: &Transaction, command: Command, guards: &Guards) -> Result<Value, Error> {
        match command {
            Command::Get { key } => return Ok(json!(self.map.within(txn).get(&key).await?)),
            Command::Put { key, value } => _ = self.map.within(txn).put(&key, &value),
            Command::Add => _ = self.counter.within(txn).add(1),
            Command::Update { key, note } => {
                self.users.within(txn).update(&key, |user| with_note(user, &note)).await?;
            }
            Command::Submit { task } => _ = self.tasks.within(txn).submit(&task),
            Command::Publish { message } => _ = self.topic.within(txn).publish(&message),
            Command::Append { value } => _ = self.journal().await?.within(txn).append(&value),
            Command::Advance { from, to } => {
                self.journal()
                    .await?
                    .existing_reader(READER)
                    .within(txn)
                    .advance(position(&from), position(&to));
            }
            Command::RequireAbsent { key } => _ = self.map.within(txn).require_absent(&key),
            Command::Complete { value: None } => guards.attempt().within(txn).done(),
            Command::Complete { value: Some(value) } => guards.attempt().within(txn).done_with(&value),
            Command::FinishStep { value } => guards.step.as_ref().expect("a step").within(txn).done(&value),
            Command::PutOutside { key, value } => _ = self.map.put(&key, &value).await?,
            other => panic!("{other:?} isn't valid in a transaction"),
        }
        Ok(Value::Null)
    }
}

fn require(txn: &Transaction, guards: &Guards) {
    for token in &guards.tokens {
        txn.require_held(token);
    }
}
