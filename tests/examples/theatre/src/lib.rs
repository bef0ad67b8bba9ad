//! A custom resource for the seats in a theater hall. A client can hold a seat for two minutes, and the seat
//! becomes free again unless the client buys it in that time.

use std::{collections::BTreeMap, time::Duration};

use atomix::resource::prelude::*;
use serde::{Deserialize, Serialize};

/// The seats of a hall.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Hall {
    held: BTreeMap<u32, Caller>,
    until: Deadlines<u32>,
    sold: BTreeMap<u32, String>,
}

/// A seat was held for too long and is free again.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Expired {
    /// The seat.
    pub seat: u32,
}

#[resource(kind = "theatre/hall", handle = DistributedHall, event = Expired)]
impl Hall {
    /// Holds a free seat for two minutes.
    #[command(1)]
    fn hold(&mut self, cx: &mut CommandContext<'_>, seat: u32) -> bool {
        let free = seat < 500 && !self.held.contains_key(&seat) && !self.sold.contains_key(&seat);
        if free {
            self.held.insert(seat, cx.caller());
            self.until.set(cx, seat, Duration::from_secs(120));
        }
        free
    }

    /// Sells a seat to the session that holds it.
    #[command(2)]
    fn buy(&mut self, cx: &mut CommandContext<'_>, seat: u32, name: String) -> bool {
        let held = self.held.get(&seat).is_some_and(|holder| holder.session == cx.caller().session);
        if held {
            self.held.remove(&seat);
            self.sold.insert(seat, name);
        }
        held
    }

    /// Returns the buyer of a seat.
    #[query(3)]
    fn buyer(&self, seat: u32) -> Option<String> {
        self.sold.get(&seat).cloned()
    }

    #[timer_fired]
    fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while let Some(seat) = self.until.next_due(cx, timer) {
            cx.publish(self.held.remove(&seat), &Expired { seat });
        }
    }

    #[session_ended]
    fn release(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.held.retain(|_, holder| holder.session != session);
        Slice::Done
    }
}
