//! The limits of the replicated places.

use atomix_resource::{Consistency, Handle, Sharing};
use atomix_testkit::loopback::ready;

use super::*;

#[test]
fn a_place_has_a_maximum_size_and_large_places_are_read_in_pages() {
    let loopback = loopback();
    let session = loopback.session();
    let open = || ready(Handle::<Bus>::open(&session, "bus", &(), Sharing::Own)).unwrap();
    let show = |bus: &Handle<Bus>, length: usize| {
        let place = Place { address: "a:1".into(), identity: 1, names: ["n".repeat(length)].into() };
        ready(bus.command(&Show { place })).unwrap().1
    };
    // The address, the name's length and the other fields count 43 bytes.
    let longest = (64 << 10) - 43;
    let clients = [(); 20].map(|()| open());
    assert!(clients.iter().all(|bus| show(bus, longest) && !show(bus, longest + 1)));

    let mut after = None;
    let mut lengths = Vec::new();
    for _ in 0..4 {
        let (_, page) = ready(clients[0].query(&Places { after }, Consistency::Linearizable)).unwrap();
        after = page.last().map(|(id, _)| *id);
        lengths.push(page.len());
    }
    assert_eq!(lengths, [8, 8, 4, 0]);
}
