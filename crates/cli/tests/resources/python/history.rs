//! Collects the events that the Python clients and the Rust client reported, and checks them for violations.

use std::collections::BTreeMap;

/// The time in which a client has counted on one grant of the lock.
#[derive(Clone, Debug)]
struct Tenure {
    client: usize,
    from: f64,
    valid_until: f64,
    stopped: Option<f64>,
}

impl Tenure {
    fn end(&self) -> f64 {
        self.stopped.map_or(self.valid_until, |stopped| stopped.min(self.valid_until))
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    by_token: BTreeMap<u64, Tenure>,
    /// Each renewal of the leadership: its token, its arrival, and the end of its validity.
    renewals: Vec<(u64, f64, f64)>,
    /// The attempts at each task.
    runs: BTreeMap<u64, Vec<u32>>,
}

impl History {
    pub(super) fn read(&mut self, client: usize, line: &str) {
        let words = Vec::from_iter(line.split(' '));
        let number: u64 = words[1].parse().expect("a number");
        let time = |place: usize| words[place].parse::<f64>().expect("a time");
        match words[0] {
            "holds" => {
                let new = Tenure { client, from: time(2), valid_until: 0.0, stopped: None };
                let tenure = self.by_token.entry(number).or_insert(new);
                assert_eq!(tenure.client, client, "two clients have the token {number}");
                tenure.valid_until = tenure.valid_until.max(time(3));
            }
            "stops" => self.by_token.get_mut(&number).expect("a grant").stopped = Some(time(2)),
            "leads" => self.renewals.push((number, time(2), time(3))),
            "runs" => self.runs.entry(number).or_default().push(words[2].parse().expect("an attempt")),
            _ => panic!("a caller has printed: {line}"),
        }
    }

    /// Returns the latest token of the lock, and its client unless that has stopped.
    pub(super) fn latest(&self) -> Option<(u64, Option<usize>)> {
        let (token, tenure) = self.by_token.last_key_value()?;
        Some((*token, tenure.stopped.is_none().then_some(tenure.client)))
    }

    /// Returns when the leadership was last renewed.
    pub(super) fn renewed(&self) -> Option<f64> {
        self.renewals.last().map(|(_, arrival, _)| *arrival)
    }

    /// Checks the whole run, in which this many tasks were submitted and this many clients have locked.
    pub(super) fn check(&self, tasks: u64, lockers: usize) {
        // In the order of their tokens, each grant begins after all earlier ones have ended.
        let mut free_from = (0, 0.0);
        for (token, tenure) in self.by_token.iter().filter(|(_, tenure)| tenure.from < tenure.end()) {
            assert!(
                free_from.1 <= tenure.from,
                "{token} {tenure:?} overlaps {:?}",
                self.by_token[&free_from.0]
            );
            free_from = (*token, tenure.end());
        }
        let grants = |client| self.by_token.values().filter(|tenure| tenure.client == client).count();
        let grants = Vec::from_iter((0..lockers).map(grants));
        assert!(!grants.contains(&0), "a client never had the lock: {grants:?}");

        let mut least_left = f64::MAX;
        for [(token, _, valid_until), (next, arrival, _)] in self.renewals.array_windows() {
            assert!(
                token == next && arrival < valid_until,
                "the leadership {token} has lapsed at {valid_until}"
            );
            least_left = least_left.min(valid_until - arrival);
        }
        for task in 0..tasks {
            assert_eq!(self.runs.get(&task), Some(&vec![1]), "the attempts at task {task}");
        }
        println!(
            "one leadership was renewed {} times, with at least {least_left:.1} s left",
            self.renewals.len()
        );
        println!("each of {tasks} tasks has run once");
        println!("no two grants of the lock overlap; by client, with Rust last: {grants:?}");
    }
}
