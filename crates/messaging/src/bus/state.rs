//! The replicated state of a bus, which is a directory of clients. Each client's registration, called a
//! *place*, contains its address and the names that it serves. Requests and responses never go through this
//! state.
//!
//! A client accepts a connection only if the caller knows the random identity in its place. The servers show
//! the places only to clients that have `write` permission, and disconnect a client that loses this
//! permission while it has a place. They hide the events from a watcher that loses it (A9).

use std::ops::Bound;

use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Caller, CommandContext, Content, Context, Deletion, Fact, Feature,
    Hooks, InstanceId, Participants, QueryContext, Resource, SessionId, Slice,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::op::{BusEvent, BusOperations, Leave, Place, PlaceId, Places, Show, Unwatch, Watch};

/// The maximum size of one registration in bytes, as estimated by `size`.
const PLACE_BYTES: usize = 64 << 10;
/// The maximum size of a page of registrations, in bytes. A page always has room for at least one
/// registration.
const PAGE_BYTES: usize = 512 << 10;
/// The maximum number of registrations that one log entry removes when a session ends.
const PER_ENTRY: usize = 128;

/// The replicated state of a message bus, which records each client's address and the names that it serves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bus {
    #[serde(with = "atomix_resource::ordered")]
    places: OrdMap<PlaceId, Place>,
    watchers: Watchers<()>,
}

impl Bus {
    fn set(&mut self, cx: &mut Context<'_>, client: PlaceId, place: Option<Place>) -> bool {
        let before = match &place {
            Some(place) => self.places.insert(client, place.clone()),
            None => self.places.remove(&client),
        };
        if before != place {
            self.watchers.tell(cx, [()], &BusEvent::Place(client, place));
        }
        before.is_some()
    }

    fn places_of(&self, session: SessionId) -> impl Iterator<Item = PlaceId> {
        let from_session = self.places.range((session, InstanceId(0))..).map(|(client, _)| *client);
        from_session.take_while(move |client| client.0 == session)
    }

    fn takes_part(&self, session: SessionId) -> bool {
        self.places_of(session).next().is_some()
    }
}

impl Resource for Bus {
    const KIND: &'static str = "std/bus";
    const IS_REMOVED_UNUSED: bool = true;
    const CONFIRMS_DELIVERY: bool = true;
    const HOOKS: Hooks<Self> = Hooks { takes_part: Some(Self::takes_part), ..Hooks::NONE };
    type Operations = BusOperations;
    type Configuration = ();
    type Event = BusEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Bus { places: OrdMap::new(), watchers: Watchers::default() })
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let gone: Vec<PlaceId> = self.places_of(session).take(PER_ENTRY).collect();
        for client in &gone {
            self.set(cx, *client, None);
        }
        let watches = self.watchers.end_session(session);
        if gone.len() < PER_ENTRY { watches } else { Slice::More }
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.watchers.all(), &BusEvent::Deleted);
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        self.places.is_empty()
    }

    fn participants(&self, list: &mut Participants) {
        self.watchers.list_in(list);
    }
}

impl Apply<Show> for Bus {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Show { place }: Show) -> bool {
        let is_short = size(&place) <= PLACE_BYTES;
        if is_short {
            let Caller { session, instance, .. } = cx.caller();
            let client = (session, instance);
            if self.places.get(&client) == Some(&place) && cx.is_on(Feature::BusRepeats) {
                // The caller waits for this command's events, and the earlier ones may still be undelivered.
                self.watchers.tell(cx, [()], &BusEvent::Place(client, Some(place)));
            } else {
                self.set(cx, client, Some(place));
            }
            cx.confirm_delivery();
        }
        is_short
    }
}

impl Apply<Leave> for Bus {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Leave) -> bool {
        let Caller { session, instance, .. } = cx.caller();
        self.set(cx, (session, instance), None)
    }
}

impl Apply<Watch> for Bus {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Watch) {
        self.watchers.add(cx.caller(), ());
    }
}

impl Apply<Unwatch> for Bus {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unwatch { watch }: Unwatch) {
        self.watchers.remove(Caller { sequence: watch, ..cx.caller() });
    }
}

impl Answer<Places> for Bus {
    fn answer(&self, _: &QueryContext, Places { after }: Places) -> Vec<(PlaceId, Place)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut bytes = 0;
        let page = self.places.range((start, Bound::Unbounded)).take_while(|(_, place)| {
            let is_first = bytes == 0;
            bytes += size(place);
            is_first || bytes <= PAGE_BYTES
        });
        page.map(|(client, place)| (*client, place.clone())).collect()
    }
}

fn size(place: &Place) -> usize {
    // Allow for a fixed overhead for each name and for the registration itself.
    place.names.iter().map(|name| name.len() + 8).sum::<usize>() + place.address.len() + 32
}

impl Content for Bus {
    type Key = PlaceId;
    type Value = Place;
    type Watch = Watch;
    type Unwatch = Unwatch;
    type Page = Places;

    fn watch() -> Watch {
        Watch {}
    }

    fn told(event: BusEvent) -> Fact<PlaceId, Place> {
        match event {
            BusEvent::Place(client, place) => Fact::Is(client, place),
            BusEvent::Deleted => Fact::End,
        }
    }
}
