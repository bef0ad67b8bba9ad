//! Runs the commands for journals.

use std::time::Duration;

use atomix::messaging::journal::{Page, Position, Start, WhenFull};
use atomix::{DistributedJournal, Error, Retention, Transaction};
use serde_json::{Value, json};

use crate::Adapter;
use crate::calls::{Guards, fenced};
use crate::scope::{Command, Scope};

pub(crate) const READER: &str = "billing";

pub(crate) fn position(text: &str) -> Position {
    text.parse().expect("a position")
}

fn start(after: &str) -> Start {
    match after {
        "beginning" => Start::Beginning,
        "now" => Start::Now,
        _ => position(after).into(),
    }
}

fn values(page: &Page<String>) -> Value {
    json!(Vec::from_iter(page.items.iter().map(|item| &item.value)))
}

impl Adapter {
    pub(crate) async fn journal(&self) -> Result<DistributedJournal<String>, Error> {
        self.atomix.get(&format!("{}/journal", self.path)).await
    }

    pub(crate) async fn call_journal(&self, command: Command, guards: &Guards) -> Result<Value, Error> {
        if let Command::CreateJournal { max_bytes } = command {
            let retention = Retention::new(Duration::from_secs(3_600), max_bytes, WhenFull::Reject);
            self.atomix.journal::<String>(&format!("{}/journal", self.path), retention).await?;
            return Ok(Value::Null);
        }
        let journal = self.journal().await?;
        let journal = fenced!(journal, guards);
        let reader = journal.existing_reader(READER);
        Ok(match command {
            Command::Append { value } => json!(journal.append(&value).await?.to_string()),
            Command::ReadPage => {
                let page = journal.reader(READER, Start::Beginning).await?.read().await?;
                json!({"from": page.after.to_string(), "to": page.end().to_string(), "values": values(&page)})
            }
            Command::Advance { from, to } => json!(reader.advance(position(&from), position(&to)).await?),
            Command::Rewind { after } => json!(reader.rewind(start(&after)).await?.to_string()),
            other => panic!("{other:?} is only valid in a transaction"),
        })
    }

    pub(crate) async fn follow(&self, after: &str, scope: &mut Scope) -> Result<Value, Error> {
        let mut items = self.journal().await?.follow(start(after)).await?;
        scope.reply(Ok(json!(["following"]))).await;
        loop {
            let item = items.next().await?;
            scope.reply(Ok(json!([item.position.to_string(), item.value]))).await;
        }
    }

    pub(crate) async fn process(&'static self, guards: &Guards) -> Result<(), Error> {
        let reader = self.journal().await?.reader(READER, Start::Beginning).await?;
        let closure = |txn: Transaction, page: Page<String>| async move {
            let greeting = json!({"scope": "transaction", "values": values(&page)});
            self.serve_within(&txn, greeting, guards).await.expect("no scenario fails while it processes");
            Ok(())
        };
        Ok(reader.process(closure).await.map(drop)?)
    }
}
