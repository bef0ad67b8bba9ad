//! A resource of the program's own, with the handle that `#[resource]` generates.

use std::time::Duration;

use atomix::Consistency;
use atomix::resource::prelude::*;
use serde::{Deserialize, Serialize};

use crate::contract::frame::{Item, Table, TableOf, burst};

/// Holds one item.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Shelf {
    item: Option<Item>,
    until: Deadlines<()>,
}

#[resource(kind = "contract/shelf", handle = pub(super) DistributedShelf, event = Item)]
impl Shelf {
    /// Puts an item on the shelf. Returns the previous one.
    #[command(1)]
    fn swap(&mut self, cx: &mut CommandContext<'_>, item: Item) -> Option<Item> {
        self.until.clear(cx, &());
        self.item.replace(item)
    }

    /// Empties the shelf after some time.
    #[command(2)]
    fn clear_after(&mut self, cx: &mut CommandContext<'_>, time: Duration) {
        self.until.set(cx, (), time);
    }

    /// Publishes the item to the caller. Refuses if the shelf is empty.
    #[command(3)]
    fn show(&mut self, cx: &mut CommandContext<'_>) -> Result<(), String> {
        let caller = cx.caller();
        cx.publish([caller], self.item.as_ref().ok_or("empty")?);
        Ok(())
    }

    #[query(4)]
    fn item(&self) -> Option<Item> {
        self.item.clone()
    }

    #[timer_fired]
    fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(()) = self.until.next_due(cx, timer) {
            self.item = None;
        }
    }
}

pub(super) fn shelf() -> Table {
    let table = TableOf::new(async |x| x.atomix.get::<DistributedShelf>(&x.path).await)
        .reset(async |shelf, x| Ok(shelf.swap(x.old()).await?))
        .contents(async |shelf, _| Ok(shelf.item().await?))
        .order(async |shelf, _| {
            burst(&**shelf, async |shelf: &DistributedShelf, n| {
                Ok(shelf.swap(n.into()).await?.map_or(0, |old| old.number()))
            })
            .await
        });
    rows!(table, |shelf, x| {
        DistributedShelf {
            writes swap: shelf.swap(x.value()).await?;
            writes fenced: { let guard = x.guard().await?; shelf.fenced(&guard).swap(x.value()).await? };
            calls clear_after: shelf.clear_after(x.time()).await?;
            calls show: shelf.show().await?;
            calls item: shelf.item().await?;
            calls with_consistency: shelf.with_consistency(Consistency::Sequential).item().await?;
            calls events: shelf.events();
            calls resubscribing_events: shelf.resubscribing_events(subscribe).await?;
            calls open: DistributedShelf::open(&x.atomix.session().await?, &x.path).await?;
        }
        Events {
            calls next: { let mut events = shelf.events(); shelf.show().await?; events.next().await? };
            waits next: shelf.events().next().await?;
        }
    })
}

/// Stands for the command that asks a resource for its events.
async fn subscribe(shelf: DistributedShelf) -> Result<(), ResourceError> {
    shelf.item().await.map(drop)
}
