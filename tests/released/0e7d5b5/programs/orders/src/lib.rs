//! A resource of the program's own: a hall with seats, and with ushers whose tokens guard other resources.

use std::collections::BTreeMap;

use atomix::resource::prelude::*;
use atomix::{FencingToken, Index};
use serde::{Deserialize, Serialize};

/// The message of [`DistributedHall::fail`].
pub const PANIC: &str = "this hall fails on purpose";

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Hall {
    pub sold: BTreeMap<u32, String>,
    /// Number of the last ticket.
    pub ticket: u64,
    ushers: BTreeMap<Index, SessionId>,
    /// Counted from revision 2 on.
    #[serde(default)]
    returned: u64,
}

#[resource(kind = "orders/hall", handle = DistributedHall, revision = 2, frees = [2])]
impl Hall {
    /// Sells a seat, and returns the number of its ticket.
    #[command(1, repeatable)]
    fn buy(&mut self, seat: u32, name: String) -> Result<u64, String> {
        if self.sold.contains_key(&seat) {
            return Err(format!("seat {seat} is sold"));
        }
        self.sold.insert(seat, name);
        self.ticket += 1;
        Ok(self.ticket)
    }

    #[command(2)]
    fn give_back(&mut self, cx: &mut CommandContext<'_>, seat: u32) {
        if self.sold.remove(&seat).is_some() && cx.revision() >= 2 {
            self.returned += 1;
        }
    }

    #[query(3)]
    fn buyer(&self, seat: u32) -> Option<String> {
        self.sold.get(&seat).cloned()
    }

    #[query(4)]
    fn returned(&self) -> u64 {
        self.returned
    }

    #[command(5)]
    fn begin_shift(&mut self, cx: &mut CommandContext<'_>) -> FencingToken {
        let token = cx.grant_token();
        self.ushers.insert(token, cx.caller().session);
        FencingToken { lock: cx.resource(), token }
    }

    #[command(6)]
    fn end_shift(&mut self, token: Index) {
        self.ushers.remove(&token);
    }

    #[command(7)]
    fn fail(&mut self) -> bool {
        panic!("{PANIC}")
    }

    #[held_tokens]
    fn shifts(&self) -> Vec<Index> {
        self.ushers.keys().copied().collect()
    }

    #[participants]
    fn staff(&self, list: &mut Participants) {
        for usher in self.ushers.values() {
            list.holder(*usher).detail("shows the seats");
        }
    }

    #[cluster_restored]
    fn skip_tickets(&mut self, skipped: u64) {
        self.ticket += skipped;
    }
}

pub fn register(registry: Registry) -> Registry {
    registry.with::<Hall>()
}
