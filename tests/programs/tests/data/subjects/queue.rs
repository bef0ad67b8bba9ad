//! Connects queues to the linearizability checker. Items are only popped here, and
//! [`delivery`](crate::data::delivery) checks items that are taken and acknowledged.

use atomix::collections::queue::{QueueChange, QueueStream};
use atomix::{Atomix, DistributedQueue, LockGuard};
use atomix_testkit::loopback::started;

use crate::data::item::Item;
use crate::data::linearizability::{ALL_KEYS, Change, Client, Pending, Subject, Table};
use crate::data::program::Step;

/// In the reference model, the key of an item is its place.
pub(super) type Queue = DistributedQueue<Item>;

impl Subject for Queue {
    const KIND: &str = "queue";
    const METHODS: &str = "push pop peek contains remove clear len is_empty watch fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.queue("/queue").await
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        if client.program.one_in(2) {
            let pop =
                client.write("pop", started(self.pop()), |table| table.set(*table.keys(..).first()?, None));
            return Box::pin(async { pop.await.map(drop) });
        }
        let item = client.item(0, 200);
        client.write("push", self.push(&item), move |table| {
            table.set(table.keys(..).last().map_or(0, |last| last + 1), Some(item));
        })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let peek = client.read("peek", self.peek(), |table| table.get(*table.keys(..).first()?));
        Box::pin(async { peek.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        match client.program.random(0..10) {
            0 => client.write("clear", self.clear(), |table| drop(table.remove_range(..))).await,
            1 => client.read("len", self.len(), Table::len).await.map(drop),
            2 => client.read("is_empty", self.is_empty(), |table| table.len() == 0).await.map(drop),
            3 => client.watch("watch", ALL_KEYS, self.watch(), next_change).await,
            4 => {
                let Some(item) = self.peek().await? else { return Ok(()) };
                let place =
                    move |table: &Table| table.entries(..).into_iter().find(|(_, held)| *held == item);
                client.program.beat().await;
                client.read("contains", self.contains(&item), move |table| place(table).is_some()).await?;
                let model =
                    move |table: &mut Table| place(table).and_then(|(key, _)| table.set(key, None)).is_some();
                client.write("remove", self.remove(&item), model).await.map(drop)
            }
            _ => self.write(client).await,
        }
    }
}

async fn next_change(stream: &mut QueueStream<Item>) -> Step<Change> {
    Ok(match stream.next().await? {
        QueueChange::Added(item) => Change::Entry(None, Some(item)),
        QueueChange::Removed(item) => Change::Entry(Some(item), None),
    })
}
