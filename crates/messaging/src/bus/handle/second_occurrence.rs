//! Tests that the inbox's byte counts and flags are reset when they should be, and only then.

use std::iter::from_fn;
use std::task::{Poll, Waker};

use atomix_resource::Bytes;

use super::core::{Asker, Notice};
use super::inbox::{Effect, Inbox};
use super::limits::charge;

const NAME: &str = "greet";
const CALLER: u64 = 1;
const MIB: usize = 1 << 20;

/// An inbox with one consumer and one connected caller.
struct Scene {
    inbox: Inbox,
    consumer: u64,
    last_request: u64,
}

impl Scene {
    fn new() -> Self {
        let mut inbox = Inbox::default();
        let consumer = inbox.add(&NAME.into());
        inbox.notice(Notice::Connected);
        Scene { inbox, consumer, last_request: 0 }
    }

    /// Delivers `count` requests that each count as `bytes`, and returns those that the inbox accepts.
    fn deliver(&mut self, count: usize, bytes: usize) -> Vec<Asker> {
        let message = Bytes::from(vec![0; bytes - charge(&[])]);
        let accept = |_| {
            self.last_request += 1;
            let asker = Asker::Link(CALLER, self.last_request);
            self.inbox.deliver(NAME.into(), asker, message.clone());
            let is_rejection = |effect: &Effect| matches!(effect, Effect::Refuse(it, _) if *it == asker);
            (!self.inbox.take_effects().iter().any(is_rejection)).then_some(asker)
        };
        (0..count).filter_map(accept).collect()
    }

    fn abandon(&mut self, requests: &[Asker]) {
        requests.iter().for_each(|asker| self.inbox.notice(Notice::Abandoned(*asker)));
    }

    /// Lets the consumer take requests until it has to wait, and returns them.
    fn take_all(&mut self) -> Vec<Asker> {
        let take = || match self.inbox.take(&NAME.into(), self.consumer, Waker::noop()) {
            Poll::Ready(request) => request.map(|(asker, _)| asker),
            Poll::Pending => None,
        };
        from_fn(take).collect()
    }

    fn probe(&mut self, recall: usize) {
        self.inbox.notice(Notice::Probe { caller: CALLER, name: NAME.into(), recall });
    }

    /// Returns how often the inbox has reported that it is ready since the last call or delivery.
    fn ready_reports(&mut self) -> usize {
        self.inbox.take_effects().iter().filter(|effect| matches!(effect, Effect::Ready(CALLER, _))).count()
    }
}

#[test]
fn a_queue_has_its_full_capacity_again_however_it_was_emptied() {
    for cause in ["taken", "abandoned", "recalled", "reconnected"] {
        let mut scene = Scene::new();
        for round in 1..=3 {
            let accepted = scene.deliver(100, MIB);
            assert_eq!(accepted.len(), 64 + 8, "{cause}, round {round}");
            match cause {
                "taken" => _ = scene.take_all(),
                "abandoned" => scene.abandon(&accepted),
                "recalled" => scene.probe(accepted.len()),
                _ => {
                    scene.inbox.notice(Notice::Gone { caller: CALLER, marks_one_way: true });
                    scene.inbox.notice(Notice::Connected);
                }
            }
        }
    }
}

#[test]
fn a_queue_keeps_the_same_amount_of_abandoned_requests_each_time() {
    for (bytes, kept) in [(16 << 10, 4), (MIB, 1)] {
        let mut scene = Scene::new();
        for round in 1..=2 {
            let row = format!("{bytes} bytes, round {round}");
            let requests = scene.deliver(6, bytes);
            scene.abandon(&requests);
            assert_eq!(scene.take_all(), requests[6 - kept..], "{row}");

            let requests = scene.deliver(6, bytes);
            scene.abandon(&requests[..5]);
            assert_eq!(scene.take_all(), requests[5..], "{row}: overtaken requests are dropped");
        }
    }
}

#[test]
fn each_probe_gets_one_ready_report_once_the_queue_is_empty() {
    let mut scene = Scene::new();
    for round in 1..=2 {
        scene.deliver(2, MIB);
        scene.probe(0);
        assert_eq!(scene.ready_reports(), 0, "round {round}: requests are still queued");
        scene.take_all();
        assert_eq!(scene.ready_reports(), 1, "round {round}");
        scene.take_all();
        assert_eq!(scene.ready_reports(), 0, "round {round}: the probe was already answered");
        scene.probe(0);
        assert_eq!(scene.ready_reports(), 1, "round {round}: the consumer is idle");
    }
}

#[test]
fn the_requests_of_a_caller_are_paused_each_time_it_falls_behind() {
    for disconnects in [false, true] {
        let mut scene = Scene::new();
        for round in 1..=2 {
            let row = format!("disconnects: {disconnects}, round {round}");
            let requests = scene.deliver(1, MIB);
            scene.inbox.notice(Notice::OneWay(requests[0]));
            scene.inbox.notice(Notice::Behind { caller: CALLER, is_behind: true });
            assert_eq!(scene.take_all(), [], "{row}");
            if disconnects {
                scene.inbox.notice(Notice::Gone { caller: CALLER, marks_one_way: true });
                scene.inbox.notice(Notice::Connected);
            } else {
                scene.inbox.notice(Notice::Behind { caller: CALLER, is_behind: false });
            }
            assert!(matches!(scene.inbox.take_effects()[..], [Effect::Wake(_)]), "{row}");
            assert_eq!(scene.take_all(), requests, "{row}");
        }
    }
}

#[test]
fn the_other_consumers_are_woken_each_time_the_first_one_leaves_a_request_queued() {
    let mut scene = Scene::new();
    let other = scene.inbox.add(&NAME.into());
    for (round, is_picked_up) in [false, true, false].into_iter().enumerate() {
        scene.take_all();
        assert!(scene.inbox.take(&NAME.into(), other, Waker::noop()).is_pending());
        assert!(!scene.inbox.has_woken_one(), "round {round}");
        scene.deliver(1, MIB);
        assert!(scene.inbox.has_woken_one(), "round {round}");
        if is_picked_up {
            scene.take_all();
        }
        scene.inbox.wake_others();
        assert_eq!(scene.inbox.take_effects().len(), usize::from(!is_picked_up), "round {round}");
    }
}
