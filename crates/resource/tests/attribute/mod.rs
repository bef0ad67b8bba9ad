//! Tests how `#[resource]` handles configurations, rejected operations, opaque values, and types that change
//! in a newer release.

mod capable;
mod flags;
mod releases;

use std::collections::BTreeMap;

use atomix_resource::encoding::{EncodingError, encode_value};
use atomix_resource::prelude::*;
use atomix_resource::{Resource, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

/// Parcels on a shelf with room for some of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Shelf {
    room: u32,
    parcels: BTreeMap<u32, Opaque<Parcel>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Parcel {
    to: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Room {
    parcels: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum Refusal {
    #[error("the shelf has room for {0} parcels only")]
    Full(u32),
}

#[resource(kind = "post/shelf", handle = pub(self) DistributedShelf)]
impl Shelf {
    const LARGEST: u32 = 1_000;

    #[create]
    fn with_room(room: Room) -> Result<Self, BadConfiguration> {
        let shelf = Shelf { room: room.parcels, parcels: BTreeMap::new() };
        if room.parcels > Self::LARGEST { Err(BadConfiguration) } else { Ok(shelf) }
    }

    /// Puts a parcel on the shelf. Returns the number of parcels.
    #[command(1)]
    fn put(&mut self, r#as: u32, mut parcel: Opaque<Parcel>) -> Result<usize, Refusal> {
        if self.is_full() {
            return Err(Refusal::Full(self.room));
        }
        parcel = parcel.clone();
        self.parcels.insert(r#as, parcel);
        Ok(self.parcels.len())
    }

    #[command(3)]
    fn clear(&mut self) {
        self.parcels.clear();
    }

    #[query(2)]
    fn get(&self, _: &QueryContext, number: u32) -> Option<Opaque<Parcel>> {
        self.parcels.get(&number).cloned()
    }

    fn is_full(&self) -> bool {
        self.parcels.len() >= self.room as usize
    }
}

fn parcel(to: &str) -> Parcel {
    Parcel { to: to.into() }
}

#[test]
fn a_resource_with_a_configuration_refuses() {
    let registry = || Registry::new().with::<Shelf>();
    let cluster = Loopback::new(registry());
    let session = cluster.session();
    let too_large = ready(DistributedShelf::open(&session, "/shelf", &Room { parcels: 1_001 }));
    assert_eq!(too_large.unwrap_err(), ResourceError::BadConfiguration("/shelf".into()));

    let shelf = ready(DistributedShelf::open(&session, "/shelf", &Room { parcels: 1 })).unwrap();
    assert_eq!(ready(shelf.put(7, parcel("Ada"))), Ok(1));
    let error = ready(shelf.put(8, parcel("Bob"))).unwrap_err();
    assert_eq!(error, CallError::Refused(Refusal::Full(1)));
    assert_eq!(error.to_string(), "refused: the shelf has room for 1 parcels only");
    assert!(error.is_not_done() && !error.is_unknown());
    cluster.snapshot_and_restore(registry());
    let kept = ready(shelf.get(7)).unwrap().expect("a parcel");
    assert_eq!(kept.read(), Ok(parcel("Ada")));
    assert_eq!(ready(shelf.clear()), Ok(()));

    cluster.close(session.id());
    let error = ready(shelf.put(7, parcel("Ada"))).unwrap_err();
    assert!(matches!(error, CallError::Resource(_)) && error.is_not_done(), "{error}");
}

#[test]
fn a_default_configuration_is_used_if_the_client_has_none() {
    let cluster = Loopback::new(Registry::new().with::<Shelf>());
    let opening = atomix_resource::open::<DistributedShelf>(
        &cluster.session(),
        "/shelf",
        &Room::default(),
        Sharing::Shared,
    );
    assert_eq!(
        ready(ready(opening).unwrap().put(1, parcel("Ada"))),
        Err(CallError::Refused(Refusal::Full(0)))
    );
}

/// The parcel in the program's next release.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LaterParcel {
    #[serde(default)]
    weight: u32,
    to: String,
}

/// The shelf in the program's next release.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct LaterShelf {
    #[serde(default)]
    is_locked: bool,
    parcels: BTreeMap<u32, Opaque<LaterParcel>>,
    room: u32,
}

#[resource(kind = "post/shelf", handle = pub(self) LaterHandle)]
impl LaterShelf {
    #[query(1)]
    fn is_locked(&self) -> bool {
        self.is_locked
    }
}

#[test]
fn a_later_release_reads_the_snapshot_and_loses_nothing() -> Result<(), EncodingError> {
    let parcels = BTreeMap::from([(7, Opaque::new(&parcel("Ada")).unwrap())]);
    let snapshot = encode_value(&Shelf { room: 3, parcels })?;
    let later = LaterShelf::restore(1, &snapshot).unwrap();
    assert_eq!((later.room, later.parcels[&7].read()?), (3, LaterParcel { weight: 0, to: "Ada".into() }));

    // The earlier release stops at a snapshot of the later one: it would lose a field.
    let error = Shelf::restore(1, &encode_value(&later)?).unwrap_err();
    assert!(error.to_string().ends_with("post/shelf: `is_locked` would get lost"), "{error}");
    Ok(())
}
