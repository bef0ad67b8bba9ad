//! Markers that bracket the events that one log entry produced for one resource instance, so that a sink can
//! process those events atomically.
//!
//! Markers never leave the client. They are delivered as events for a special instance ID that no real
//! instance has. A lone event gets no markers, so sinks must handle unmarked events anyway, and therefore
//! also work with a [`Session`](crate::Session) that never adds markers.

use std::collections::BTreeMap;

use atomix_protocol::InstanceId;
use bytes::Bytes;

/// The body of the marker that precedes the events.
pub const BEGIN: &[u8] = &[1];
/// The body of the marker that follows the events.
pub const END: &[u8] = &[0];

/// The bit that is set in an instance ID to get the ID under which that instance's markers are delivered.
/// Real instance IDs are entry numbers, which never get this high.
const MARKS: u64 = 1 << 62;

/// Returns the instance ID that a sink must subscribe to in order to receive the markers for `instance`.
#[must_use]
pub fn address(instance: InstanceId) -> InstanceId {
    InstanceId(instance.0 | MARKS)
}

/// Surrounds the events of one log entry with markers for each instance that has more than one event.
#[must_use]
pub fn around(events: Vec<(InstanceId, Bytes)>) -> Vec<(InstanceId, Bytes)> {
    let mut counts = BTreeMap::<InstanceId, usize>::new();
    for (instance, _) in events.iter().filter(|(instance, _)| instance.0 < MARKS) {
        *counts.entry(*instance).or_default() += 1;
    }
    counts.retain(|_, count| *count > 1);
    let marks = |body| counts.keys().map(move |instance| (address(*instance), Bytes::from_static(body)));
    marks(BEGIN).chain(events).chain(marks(END)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_instance_with_several_events_gets_marks() {
        let event = |instance, body| (InstanceId(instance), Bytes::from_static(body));
        let events = vec![event(7, b"a"), event(8, b"b"), event(7, b"c")];
        let marked = [&[event(7 | MARKS, BEGIN)], &events[..], &[event(7 | MARKS, END)]].concat();
        assert_eq!(around(events), marked);
    }
}
