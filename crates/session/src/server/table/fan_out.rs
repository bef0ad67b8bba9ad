//! Groups the events of one log entry by the sessions that receive them.
//!
//! A transaction can publish thousands of events to hundreds of watchers. To keep that cheap, consecutive
//! events with the same recipients are handled together as a *run*, and sessions that receive the same runs
//! share one list of bodies.

use std::collections::BTreeMap;
use std::ops::Range;

use atomix_protocol::{InstanceId, SessionId};
use bytes::Bytes;

use super::stored_event::{Content, Draft};
use crate::server::state_machine::Publication;

/// The events of one log entry, organized by recipient.
pub(super) struct FanOut {
    /// The distinct event bodies. They are copied, because the originals may be slices that would keep whole
    /// commands in memory.
    bodies: Vec<Bytes>,
    /// For each event, the position of its body in `bodies`.
    numbers: Vec<u32>,
    /// Each recipient's runs of consecutive events, sorted by session and then in publication order.
    parts: Vec<Part>,
}

/// A run of consecutive events that go to one recipient.
struct Part {
    session: SessionId,
    instance: InstanceId,
    /// The events in the run, as a range of positions in `FanOut::numbers`.
    run: Range<usize>,
}

impl FanOut {
    pub(super) fn new(mut events: Vec<Publication>, takes_events: impl Fn(SessionId) -> bool) -> Self {
        // Drop events that nobody will receive before numbering the bodies. Snapshots contain the numbers, so
        // the numbering must not change.
        events.retain(|event| event.to.iter().any(|(session, _)| takes_events(*session)));
        let mut fan_out = FanOut { bodies: Vec::new(), numbers: Vec::new(), parts: Vec::new() };
        let FanOut { bodies, numbers, parts } = &mut fan_out;
        let mut known: BTreeMap<&Bytes, u32> = BTreeMap::new();
        for events in events.chunk_by(|a, b| a.to == b.to) {
            let run = numbers.len()..numbers.len() + events.len();
            numbers.extend(events.iter().map(|event| {
                *known.entry(&event.body).or_insert_with(|| {
                    bodies.push(Bytes::copy_from_slice(&event.body));
                    u32::try_from(bodies.len() - 1).expect("fewer bodies than bytes")
                })
            }));
            let receivers = events[0].to.iter();
            parts.extend(receivers.map(|&(session, instance)| Part { session, instance, run: run.clone() }));
        }
        parts.sort_by_key(|part| part.session);
        fan_out
    }

    /// Returns the events for each session. Once a session's events exceed `largest` bytes, the rest are
    /// omitted, so the caller must check the size.
    pub(super) fn by_session(&self, largest: u64) -> impl Iterator<Item = (SessionId, Content)> {
        let mut previous: Option<(&[Part], Content)> = None;
        self.parts.chunk_by(|a, b| a.session == b.session).map(move |parts| {
            let Part { session, instance, ref run } = parts[0];
            if let ([_], [number]) = (parts, &self.numbers[run.clone()]) {
                return (session, Content::single(instance, *number, &self.bodies[*number as usize]));
            }
            let has_same_runs =
                |other: &[Part]| other.iter().map(|part| &part.run).eq(parts.iter().map(|part| &part.run));
            if let Some((other, content)) = &previous
                && parts.iter().all(|part| part.instance == instance)
                && has_same_runs(other)
            {
                return (session, content.readdressed(instance));
            }
            let content = self.collect(parts, largest);
            previous = Some((parts, content.clone()));
            (session, content)
        })
    }

    fn collect(&self, parts: &[Part], largest: u64) -> Content {
        let mut draft = Draft::new(largest);
        for receivers in parts.chunk_by(|a, b| a.run == b.run) {
            for number in &self.numbers[receivers[0].run.clone()] {
                for part in receivers {
                    draft.add(part.instance, *number, &self.bodies[*number as usize]);
                }
            }
        }
        draft.finish()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn each_session_gets_its_events_in_order_of_publishing() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        for _ in 0..500 {
            let mut events = Vec::new();
            for _ in 0..random.random_range(1..4) {
                let instances =
                    (0..8).filter(|instance| random.random_bool([0.8, 0.2][*instance as usize % 2]));
                let to =
                    Vec::from_iter(instances.map(|instance| (SessionId(instance / 2), InstanceId(instance))));
                for _ in 0..random.random_range(1..4) {
                    events.push(Publication { to: to.clone(), body: vec![random.random_range(0..5)].into() });
                }
            }
            let mut expected: BTreeMap<SessionId, Vec<(InstanceId, Bytes)>> = BTreeMap::new();
            for Publication { to, body } in &events {
                for (session, instance) in to {
                    expected.entry(*session).or_default().push((*instance, body.clone()));
                }
            }
            let listed = |content: Content| {
                let parts = content.parts().iter();
                Vec::from_iter(
                    parts.map(|(instance, place)| (*instance, content.bodies()[*place as usize].clone())),
                )
            };
            let fan_out = FanOut::new(events, |_| true);
            let found = fan_out.by_session(u64::MAX).map(|(session, content)| (session, listed(content)));
            assert_eq!(BTreeMap::from_iter(found), expected);
        }
    }

    #[test]
    fn watchers_of_the_same_events_share_one_list_of_bodies() {
        let to = Vec::from_iter((0..3).map(|number| (SessionId(number), InstanceId(number))));
        let events = (0..9).map(|body| Publication { to: to.clone(), body: vec![body].into() });
        let contents = Vec::from_iter(FanOut::new(events.collect(), |_| true).by_session(u64::MAX));
        assert_eq!(contents.len(), 3);
        assert!(contents.iter().all(|(_, content)| std::ptr::eq(content.bodies(), contents[0].1.bodies())));
    }
}
