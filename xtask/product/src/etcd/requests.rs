//! Generates random requests in etcd's JSON format, avoiding those for which etcd's behavior is undefined.

use atomix_etcd::wire::json::Json as _;
use axum::body::Bytes;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

const KEYS: [&[u8]; 9] = [b"a", b"a\0", b"ab", b"b", b"c", b"c/", b"c/1", b"d", b"\xff"];
const VALUES: [&[u8]; 4] = [b"", b"1", b"2", b"3"];

pub(super) fn base64(bytes: &[u8]) -> Value {
    let mut text = Vec::new();
    Bytes::copy_from_slice(bytes).write(&mut text, &[]);
    String::from_utf8_lossy(&text).trim_matches('"').into()
}

pub(super) struct Requests {
    random: Xoshiro256PlusPlus,
    pub(super) revision: i64,
    pub(super) compacted: i64,
}

impl Requests {
    pub(super) fn new(seed: u64) -> Self {
        Requests { random: Xoshiro256PlusPlus::seed_from_u64(seed), revision: 1, compacted: 0 }
    }

    /// Returns the path of a call below the version, and its request.
    pub(super) fn next(&mut self) -> (&'static str, Value) {
        let lease = self.lease();
        match self.random.random_range(0..100) {
            0..27 => ("kv/range", self.read()),
            27..54 => ("kv/put", self.put()),
            54..59 => ("kv/deleterange", self.delete()),
            59..86 => ("kv/txn", self.txn(0)),
            86 => ("kv/compaction", json!({ "revision": self.when().max(1), "physical": true })),
            87..92 => (
                "lease/grant",
                json!({ "ID": lease, "TTL": self.pick(&[9_000, 9_000, 9_001, 9_000_000_001_i64]) }),
            ),
            92..94 => ("lease/revoke", json!({ "ID": lease })),
            94 => ("lease/keepalive", json!({ "ID": lease })),
            95 => ("lease/leases", json!({})),
            96..98 => ("lease/timetolive", json!({ "ID": lease, "keys": self.chance(0.8) })),
            _ => self.recipe(lease),
        }
    }

    /// Returns the creation of a watch of all keys from some key on.
    pub(super) fn watch(&mut self) -> Value {
        let start = self.when().clamp(1, self.revision);
        let filters = if self.chance(0.2) { json!(["NODELETE"]) } else { json!([]) };
        let (key, prev_kv) = (self.key(), self.chance(0.6));
        json!({ "key": key, "range_end": base64(b"\0"), "start_revision": start, "prev_kv": prev_kv, "filters": filters })
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    /// Sets a field with a probability.
    fn maybe(
        &mut self,
        probability: f64,
        request: &mut Value,
        name: &str,
        value: impl FnOnce(&mut Self) -> Value,
    ) {
        if self.chance(probability) {
            request[name] = value(self);
        }
    }

    fn key(&mut self) -> Value {
        base64(if self.chance(0.995) { self.pick(&KEYS) } else { b"" })
    }

    fn value(&mut self) -> Value {
        base64(self.pick(&VALUES))
    }

    fn lease(&mut self) -> i64 {
        self.random.random_range(1..=4)
    }

    /// Returns a revision, often one at an edge.
    fn when(&mut self) -> i64 {
        let between = self.random.random_range(self.compacted.min(self.revision)..=self.revision);
        self.pick(&[self.revision, self.revision + 1, self.compacted, self.compacted - 1, between])
    }

    fn span(&mut self, probability: f64) -> Value {
        let mut request = json!({ "key": self.key() });
        self.maybe(probability, &mut request, "range_end", |it| {
            if it.chance(0.67) { it.key() } else { base64(b"\0") }
        });
        request
    }

    fn read(&mut self) -> Value {
        let mut request = self.span(0.8);
        // With a target but no order, etcd cuts before it sorts.
        if self.chance(0.4) {
            request["sort_order"] = self.pick(&["ASCEND", "DESCEND"]).into();
            request["sort_target"] = self.pick(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]).into();
        }
        for filter in ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"] {
            self.maybe(0.07, &mut request, filter, |it| it.when().into());
        }
        self.maybe(0.3, &mut request, "limit", |it| it.random.random_range(1..=3).into());
        self.maybe(0.3, &mut request, "revision", |it| it.when().max(0).into());
        for (probability, flag) in [(0.15, "keys_only"), (0.1, "count_only"), (0.2, "serializable")] {
            self.maybe(probability, &mut request, flag, |_| true.into());
        }
        request
    }

    fn put(&mut self) -> Value {
        let mut request = json!({ "key": self.key() });
        self.maybe(0.9, &mut request, "value", Self::value);
        self.maybe(0.25, &mut request, "lease", |it| it.lease().into());
        for (probability, flag) in [(0.25, "prev_kv"), (0.05, "ignore_value"), (0.05, "ignore_lease")] {
            self.maybe(probability, &mut request, flag, |_| true.into());
        }
        request
    }

    fn delete(&mut self) -> Value {
        let mut request = self.span(0.2);
        self.maybe(0.5, &mut request, "prev_kv", |_| true.into());
        request
    }

    fn compare(&mut self) -> Value {
        let mut compare = self.span(0.2);
        let (target, field, operand) = match self.random.random_range(0..5) {
            0 => ("VERSION", "version", self.random.random_range(0..=2).into()),
            1 => ("CREATE", "create_revision", if self.chance(0.5) { 0 } else { self.when() }.into()),
            2 => ("MOD", "mod_revision", self.when().into()),
            3 => ("VALUE", "value", self.value()),
            _ => ("LEASE", "lease", self.random.random_range(0..=4).into()),
        };
        compare["target"] = target.into();
        compare[field] = operand;
        compare["result"] = self.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]).into();
        compare
    }

    fn txn(&mut self, depth: usize) -> Value {
        let compare = Vec::from_iter((0..self.random.random_range(0..=2)).map(|_| self.compare()));
        json!({ "compare": compare, "success": self.branch(depth), "failure": self.branch(depth) })
    }

    /// etcd misses a duplicate key in a deletion without end, and between two nested transactions.
    fn branch(&mut self, depth: usize) -> Vec<Value> {
        let mut steps =
            Vec::from_iter((0..self.random.random_range(0..=3)).map(
                |_| match self.random.random_range(0..3) {
                    0 => json!({ "request_range": self.read() }),
                    1 => json!({ "request_put": self.put() }),
                    _ => {
                        let mut delete = self.delete();
                        delete["range_end"] = if self.chance(0.5) { self.key() } else { "".into() };
                        json!({ "request_delete_range": delete })
                    }
                },
            ));
        if depth < 2 && self.chance(0.3) {
            let at = self.random.random_range(0..=steps.len());
            steps.insert(at, json!({ "request_txn": self.txn(depth + 1) }));
        }
        steps
    }

    /// Each lease has a name of its own, so that no call waits. All keys together stay below 13, up to which
    /// etcd's sort keeps equal entries in order.
    fn recipe(&mut self, lease: i64) -> (&'static str, Value) {
        let lease = lease % 2 + 1;
        let (name, key) =
            (base64(format!("e{lease}").as_bytes()), base64(format!("e{lease}/{lease}").as_bytes()));
        let leader = json!({ "name": name, "key": key, "rev": self.revision.max(1), "lease": lease });
        match self.random.random_range(0..7) {
            0 => ("lock/lock", json!({ "name": name, "lease": lease })),
            1 => ("lock/unlock", json!({ "key": key })),
            2 | 3 => ("election/campaign", json!({ "name": name, "lease": lease, "value": self.value() })),
            4 => ("election/proclaim", json!({ "leader": leader, "value": self.value() })),
            5 => ("election/resign", json!({ "leader": leader })),
            _ => ("election/leader", json!({ "name": name })),
        }
    }
}
