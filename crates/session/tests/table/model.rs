//! Compares the session table's event outboxes with a reference model.

use std::collections::BTreeMap;

use atomix_protocol::SessionId;
use proptest::prelude::*;

use crate::support::replica::{Replica, TERM};
use crate::table::events::{awaited, texts};

/// Outboxes in their simplest form.
#[derive(Default)]
struct Model {
    sessions: BTreeMap<u64, ModelSession>,
}

#[derive(Default)]
struct ModelSession {
    /// All events so far: index, texts, and whether the client must acknowledge them at once.
    all: Vec<(u64, Vec<String>, bool)>,
    trimmed: u64,
    given_up: bool,
}

#[derive(Clone, Debug)]
enum Step {
    Publish { by: u64, to: Vec<Vec<u64>>, atomic: bool, having: u64 },
    Acknowledge { session: u64, event: u64 },
    Overflow { session: u64 },
    Expire { session: u64 },
    Snapshot,
}

const SESSIONS: u64 = 4;

fn step() -> impl Strategy<Value = Step> {
    let to = prop::collection::vec(prop::collection::vec(1..=SESSIONS, 1..4), 0..3);
    prop_oneof![
        8 => (1..=SESSIONS, to, any::<bool>(), 0..40u64)
            .prop_map(|(by, to, atomic, having)| Step::Publish { by, to, atomic, having }),
        4 => (1..=SESSIONS, 0..40u64).prop_map(|(session, event)| Step::Acknowledge { session, event }),
        1 => (1..=SESSIONS).prop_map(|session| Step::Overflow { session }),
        1 => (1..=SESSIONS).prop_map(|session| Step::Expire { session }),
        2 => Just(Step::Snapshot),
    ]
}

impl Model {
    fn acknowledge(&mut self, session: u64, event: u64) {
        if let Some(model) = self.sessions.get_mut(&session)
            && model.all.last().is_some_and(|(last, ..)| event <= *last)
        {
            model.trimmed = model.trimmed.max(event);
        }
    }

    fn publish(&mut self, index: u64, to: &[Vec<u64>], atomic: bool) {
        for (number, sessions) in to.iter().enumerate() {
            for session in sessions {
                let Some(model) = self.sessions.get_mut(session).filter(|model| !model.given_up) else {
                    continue;
                };
                match model.all.last_mut() {
                    Some((last, texts, _)) if *last == index => texts.push(number.to_string()),
                    _ => model.all.push((index, vec![number.to_string()], atomic)),
                }
            }
        }
    }
}

impl ModelSession {
    fn kept(&self) -> impl Iterator<Item = (usize, &(u64, Vec<String>, bool))> {
        self.all.iter().enumerate().filter(|(_, (index, ..))| *index > self.trimmed && !self.given_up)
    }
}

proptest! {
    #[test]
    fn the_outboxes_match_their_reference_model(steps in prop::collection::vec(step(), 1..40)) {
        let mut replica = Replica::with_sessions(SESSIONS);
        let sessions = (1..=SESSIONS).map(|session| (session, ModelSession::default()));
        let mut model = Model { sessions: sessions.collect() };
        for step in steps {
            let index = replica.index().0 + 1;
            match step {
                Step::Publish { by, to, atomic, having } => {
                    let order = |(number, to): (usize, &Vec<u64>)| {
                        let to: Vec<String> = to.iter().map(u64::to_string).collect();
                        format!("send {} {number}", to.join(","))
                    };
                    let orders: Vec<String> = to.iter().enumerate().map(order).collect();
                    let hold = if atomic { "!" } else { "" };
                    replica.command_having(by, having, &format!("{hold}{}", orders.join(";")));
                    model.acknowledge(by, having);
                    if model.sessions.contains_key(&by) {
                        model.publish(index, &to, atomic);
                    }
                }
                Step::Acknowledge { session, event } => {
                    replica.acknowledge(session, event);
                    model.acknowledge(session, event);
                }
                Step::Overflow { session } => {
                    replica.overflow(session, TERM);
                    if let Some(model) = model.sessions.get_mut(&session) {
                        model.given_up = true;
                    }
                }
                Step::Expire { session } => {
                    replica.expire(session);
                    model.sessions.remove(&session);
                }
                Step::Snapshot => {
                    replica = Replica::new().restored(&replica.bytes());
                    continue;
                }
            }
            let mut expected: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
            for (session, model) in &model.sessions {
                let kept: Vec<u64> = model.kept().map(|(_, (index, ..))| *index).collect();
                prop_assert_eq!(replica.events(*session), kept);
                for (place, (index, parts, atomic)) in model.kept() {
                    let previous = place.checked_sub(1).map_or(0, |before| model.all[before].0);
                    prop_assert_eq!(texts(&replica, *session, *index), Some((previous, parts.clone())));
                    if *atomic {
                        expected.entry(*index).or_default().push(*session);
                    }
                }
                let info = replica.table.session(SessionId(*session)).expect("open");
                prop_assert_eq!(info.event_index.0, model.all.last().map_or(0, |(index, ..)| *index));
            }
            for index in 1..=replica.index().0 {
                prop_assert_eq!(awaited(&replica, index), expected.remove(&index).unwrap_or_default());
            }
        }
    }
}
