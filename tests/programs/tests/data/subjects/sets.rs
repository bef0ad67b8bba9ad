//! Connects sets and multimaps to the linearizability checker.

use atomix::collections::{SetChange, SetStream};
use atomix::{Atomix, Consistency, DistributedMultiMap, DistributedSet, LockGuard, MapError};

use crate::data::item::Item;
use crate::data::linearizability::{ALL_KEYS, Change, Client, Pending, Subject, Table};
use crate::data::program::Step;

pub(super) type Set = DistributedSet<i64>;
/// In the reference model, the pair of key 1 and value 2 is the key 12 of a set.
pub(super) type MultiMap = DistributedMultiMap<i64, i64>;

impl Subject for Set {
    const KIND: &str = "set";
    const METHODS: &str = "add remove clear contains len is_empty range watch view fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.set("/set").await
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(self.with_consistency(consistency))
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let key = client.program.random(0..6);
        let write = if client.program.one_in(3) {
            client.write("remove", self.remove(&key), move |table| table.set(key, None).is_some())
        } else {
            client.write("add", self.add(&key), move |table| table.add(key))
        };
        Box::pin(async { write.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let range = client.read("range", self.range(..).all(), |table| table.keys(..));
        Box::pin(async { range.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let key = client.program.random(0..6);
        match client.program.random(0..10) {
            0 => client.write("clear", self.clear(), Table::clear).await,
            1 => client.read("contains", self.contains(&key), move |table| table.has(key)).await.map(drop),
            2 => client.read("len", self.len(), Table::len).await.map(drop),
            3 => client.read("is_empty", self.is_empty(), |table| table.len() == 0).await.map(drop),
            4 => {
                let next = async |stream: &mut SetStream<i64>| Ok(change(stream.next().await?, |key| key));
                client.watch("watch", ALL_KEYS, self.watch(), next).await
            }
            5 => {
                let view = self.view().await?;
                let keys: Vec<_> = view.entries()?.into_iter().map(|(key, ())| key).collect();
                client.read_copy("view", keys, |table| table.keys(..)).await
            }
            _ => self.write(client).await,
        }
    }
}

impl Subject for MultiMap {
    const KIND: &str = "multimap";
    const METHODS: &str =
        "put remove remove_all clear get contains contains_key len is_empty pairs watch watch_key fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.multimap("/multimap").await
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(self.with_consistency(consistency))
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let (key, value) = (client.program.random(0..3), client.program.random(0..3));
        let pair = joined((key, value));
        let write = if client.program.one_in(4) {
            client.write("remove", self.remove(&key, &value), move |table| table.set(pair, None).is_some())
        } else {
            client.write("put", self.put(&key, &value), move |table| table.add(pair))
        };
        Box::pin(async { write.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let pairs = self.pairs().all();
        let pairs = async { Ok::<Vec<_>, MapError>(pairs.await?.into_iter().map(joined).collect()) };
        let pairs = client.read("pairs", pairs, |table| table.keys(..));
        Box::pin(async { pairs.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let (key, value) = (client.program.random(0..3), client.program.random(0..3));
        let of_key = move || key * 10..key * 10 + 10;
        let values = |pairs: Vec<i64>| pairs.into_iter().map(|pair| pair % 10).collect();
        let next = async |stream: &mut SetStream<(i64, i64)>| Ok(change(stream.next().await?, joined));
        match client.program.random(0..14) {
            0 => client.write("clear", self.clear(), Table::clear).await,
            1 => {
                let model = move |table: &mut Table| values(table.remove_range(of_key()));
                client.write("remove_all", self.remove_all(&key), model).await.map(drop)
            }
            2 => {
                client.read("get", self.get(&key), move |table| values(table.keys(of_key()))).await.map(drop)
            }
            3 => {
                let model = move |table: &Table| table.has(joined((key, value)));
                client.read("contains", self.contains(&key, &value), model).await.map(drop)
            }
            4 => {
                let model = move |table: &Table| !table.keys(of_key()).is_empty();
                client.read("contains_key", self.contains_key(&key), model).await.map(drop)
            }
            5 => client.read("len", self.len(), Table::len).await.map(drop),
            6 => client.read("is_empty", self.is_empty(), |table| table.len() == 0).await.map(drop),
            7 => client.watch("watch", ALL_KEYS, self.watch(), next).await,
            8 => client.watch("watch_key", of_key(), self.watch_key(&key), next).await,
            _ => self.write(client).await,
        }
    }
}

fn joined((key, value): (i64, i64)) -> i64 {
    key * 10 + value
}

fn change<T>(change: SetChange<T>, key_of: fn(T) -> i64) -> Change {
    match change {
        SetChange::Added(value) => Change::Entry(None, Some(Item::small(key_of(value)))),
        SetChange::Removed(value) => Change::Entry(Some(Item::small(key_of(value))), None),
        SetChange::Cleared => Change::Cleared,
        SetChange::Current(value) => panic!("a stream of changes returns the current {}", key_of(value)),
    }
}
