//! Marks around the events that one log entry has for one instance. With them, a sink can take these events
//! as a whole.
//!
//! Marks exist only inside a client, as events of an address that no instance has. A single event has no
//! marks. So a sink also works with a [`Session`](crate::Session) that sets none.

use std::collections::BTreeMap;

use atomix_protocol::InstanceId;
use bytes::Bytes;

/// The body of the mark before the events.
pub const BEGIN: &[u8] = &[1];
/// The body of the mark after the events.
pub const END: &[u8] = &[0];

/// The bit that makes an instance the address of its marks. An instance is a log index, and stays below it.
const MARKS: u64 = 1 << 62;

/// Returns the address at which a sink gets the marks of an instance.
#[must_use]
pub fn address(instance: InstanceId) -> InstanceId {
    InstanceId(instance.0 | MARKS)
}

/// Returns the events of one log entry, with marks for each instance that gets several.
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
