//! Connects a custom resource that has events and timers to the linearizability checker.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::resource::prelude::*;
use atomix::resource::stream::Events;
use atomix::{Atomix, Consistency, Index, LockGuard};
use serde::{Deserialize, Serialize};

use crate::data::item::Item;
use crate::data::linearizability::{ALL_KEYS, Change, Client, Pending, Subject};
use crate::data::program::Step;

/// Items in numbered slots.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Shelf {
    slots: BTreeMap<i64, Item>,
    until: Deadlines<i64>,
    watchers: Watchers<()>,
}

/// A slot has another item.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Swapped {
    index: Index,
    old: Option<Item>,
    new: Option<Item>,
}

#[resource(kind = "programs/shelf", handle = pub(crate) DistributedShelf, event = Swapped)]
impl Shelf {
    /// Puts an item into a slot. Returns the previous one.
    #[command(1)]
    fn swap(&mut self, cx: &mut CommandContext<'_>, slot: i64, item: Item) -> Option<Item> {
        self.until.clear(cx, &slot);
        let old = self.slots.insert(slot, item);
        let swapped = Swapped { index: cx.index(), old, new: Some(item) };
        self.watchers.tell(cx, [()], &swapped);
        old
    }

    /// Empties a slot. Refuses if it is empty.
    #[command(2)]
    fn take(&mut self, cx: &mut CommandContext<'_>, slot: i64) -> Result<Item, String> {
        let old = self.slots.remove(&slot).ok_or("empty")?;
        let swapped = Swapped { index: cx.index(), old: Some(old), new: None };
        self.watchers.tell(cx, [()], &swapped);
        Ok(old)
    }

    /// Fills a slot for some time.
    #[command(3)]
    fn lend(&mut self, cx: &mut CommandContext<'_>, slot: i64, time: Duration) {
        self.slots.insert(slot, Item::small(slot));
        self.until.set(cx, slot, time);
    }

    /// Publishes later changes to the caller. Returns the index of this command.
    #[command(4)]
    fn subscribe(&mut self, cx: &mut CommandContext<'_>) -> Index {
        self.watchers.add(cx.caller(), ());
        cx.index()
    }

    #[query(5)]
    fn slots(&self) -> Vec<(i64, Item)> {
        self.slots.clone().into_iter().collect()
    }

    #[timer_fired]
    fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(slot) = self.until.next_due(cx, timer) {
            self.slots.remove(&slot);
        }
    }

    #[session_ended]
    fn forget(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.watchers.end_session(session)
    }
}

impl Subject for DistributedShelf {
    const KIND: &str = "own";
    const METHODS: &str = "swap take slots events fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.get("/shelf").await
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(self.with_consistency(consistency))
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let slot = client.program.random(0..3);
        let item = client.item(slot, 100);
        let swap = client.write("swap", self.swap(slot, item), move |table| table.set(slot, Some(item)));
        Box::pin(async { swap.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let slots = client.read("slots", self.slots(), |table| table.entries(..));
        Box::pin(async { slots.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let slot = client.program.random(0..3);
        match client.program.random(0..8) {
            0 => {
                let subscribe = async { Step::Ok((self.events(), self.subscribe().await?)) };
                client.watch("events", ALL_KEYS, subscribe, next_change).await
            }
            1 | 2 => {
                let take = async {
                    match self.take(slot).await {
                        Err(CallError::Refused(_)) => Ok(None),
                        result => result.map(Some),
                    }
                };
                client.write("take", take, move |table| table.set(slot, None)).await.map(drop)
            }
            3 | 4 => self.read(client).await,
            _ => self.write(client).await,
        }
    }
}

/// Returns the next change after the subscription. Earlier events belong to earlier subscriptions.
async fn next_change((events, since): &mut (Events<Swapped>, Index)) -> Step<Change> {
    loop {
        let Swapped { index, old, new } = events.next().await?;
        if index > *since {
            return Ok(Change::Entry(old, new));
        }
    }
}
