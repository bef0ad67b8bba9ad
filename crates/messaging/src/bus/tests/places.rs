//! Tests the limits on registrations, and compares the replicated state with a reference model.

use std::collections::BTreeMap;

use atomix_resource::{Consistency, Feature, Handle, Registry, Resource, Sharing};
use atomix_testkit::loopback::ready;
use test_histories::{Client, State};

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

#[test]
fn the_end_of_a_session_removes_more_places_than_fit_into_one_entry() {
    let loopback = crate::register::bulk_loopback();
    let observer = Client::<Bus>::open(&loopback, &());
    let session = loopback.session();
    let place = Place { address: "a:1".into(), identity: 1, names: ["n".into()].into() };
    let _clients = [(); 129].map(|()| {
        let bus = ready(Handle::<Bus>::open(&session, test_histories::PATH, &(), Sharing::Own)).unwrap();
        ready(bus.command(&Show { place: place.clone() })).unwrap();
        bus
    });
    loopback.close(session.id());
    loopback.settle();
    assert_eq!(observer.ask(Places { after: None }), []);
}

#[test]
fn the_log_of_0_1_6_has_no_event_for_an_unchanged_place() {
    let loopback = Loopback::new(crate::register(Registry::new()).as_of(Feature::BusRepeats.name(), 0));
    let client = Client::<Bus>::open(&loopback, &());
    client.watch(Watch {});
    let place = Place { address: "a:1".into(), identity: 1, names: ["n".into()].into() };
    for events in [1, 0] {
        assert!(client.run(Show { place: place.clone() }));
        assert_eq!(client.events().len(), events);
    }
}

#[test]
fn the_places_are_those_of_their_model() {
    test_histories::check(
        BusOperations::LIST,
        &[("Show", 4), ("Places", 3), ("EndSession", 1)],
        |_, steps| {
            let loopback = loopback();
            let mut clients = [0; 3].map(|_| Client::<Bus>::open(&loopback, &()));
            let mut model = BTreeMap::<PlaceId, Place>::new();
            for step in steps {
                let client = &mut clients[step.index(3)];
                let id = (client.session(), client.handle.instance());
                let before = model.get(&id).cloned();
                let mut is_shown = false;
                match step.name {
                    "Show" => {
                        let fits = !step.one_in(8);
                        let names = ["n".repeat(if fits { 1 } else { 64 << 10 })].into();
                        let place = Place { address: "a:1".into(), identity: step.below(2), names };
                        assert_eq!(client.run(Show { place: place.clone() }), fits);
                        model.extend(fits.then_some((id, place)));
                        is_shown = fits;
                    }
                    "Leave" => assert_eq!(client.run(Leave {}), model.remove(&id).is_some()),
                    "Watch" => client.watch(Watch {}),
                    "Unwatch" => client.run(Unwatch { watch: client.draw_watch(step) }),
                    "Places" => {
                        let after = step.pick(&[None, Some(id), Some((id.0, InstanceId(u64::MAX)))]);
                        let behind = model.clone().into_iter().filter(|(other, _)| Some(*other) > after);
                        assert_eq!(client.ask(Places { after }), Vec::from_iter(behind));
                    }
                    "EndSession" => {
                        loopback.close(client.session());
                        model.remove(&id);
                        *client = Client::open(&loopback, &());
                    }
                    _ => step.unknown(),
                }
                let after = model.get(&id).cloned();
                if step.one_in(8) {
                    let state = State::<Bus>::read(&loopback.snapshot());
                    assert_eq!(state.0.is_idle(), model.is_empty());
                    assert_eq!(state.participations(client.session()), usize::from(client.is_watching()));
                }
                for client in &clients {
                    let is_told = (is_shown || after != before) && client.is_watching();
                    assert_eq!(
                        client.events(),
                        Vec::from_iter(is_told.then(|| BusEvent::Place(id, after.clone())))
                    );
                }
            }
            loopback.assert_undone();
        },
    );
}
