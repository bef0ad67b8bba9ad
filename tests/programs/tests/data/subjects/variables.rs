//! Connects values and counters to the linearizability checker. The reference model stores each of them under
//! key zero.

use atomix::resource::{CallError, ValueWatch};
use atomix::variables::long::Overflow;
use atomix::variables::value::Values;
use atomix::{Atomix, Consistency, DistributedLong, DistributedValue, LockGuard, ValueError};

use crate::data::item::Item;
use crate::data::linearizability::{ALL_KEYS, Change, Client, Pending, Subject, Table};
use crate::data::program::Step;

pub(super) type Value = DistributedValue<Item>;

const LARGE_KIB: usize = 200;

impl Subject for Value {
    const KIND: &str = "value";
    const METHODS: &str = "get set get_and_set clear compare_and_set update watch fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.value("/value").await
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(self.with_consistency(consistency))
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let item = client.item(0, LARGE_KIB);
        let set = client.write("get_and_set", self.get_and_set(&item), move |table| table.set(0, Some(item)));
        Box::pin(async { set.await.map(drop) })
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let get = client.read("get", self.get(), |table| table.get(0));
        Box::pin(async { get.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let item = client.item(0, LARGE_KIB);
        match client.program.random(0..8) {
            0 => client.write("set", self.set(&item), move |table| _ = table.set(0, Some(item))).await,
            1 => client.write("clear", self.clear(), |table| _ = table.set(0, None)).await,
            2 | 3 => {
                let old = client.read("get", self.get(), |table| table.get(0)).await?;
                let call = self.compare_and_set(old.as_ref(), Some(&item));
                client
                    .write("compare_and_set", call, move |table| table.exchange(0, old, Some(item)))
                    .await
                    .map(drop)
            }
            4 => {
                let update = async {
                    let mut last = None;
                    let change = |old| {
                        last = old;
                        Some(item)
                    };
                    assert_eq!(self.update(change).await?, Some(item));
                    Ok::<_, ValueError>(last)
                };
                client.write("update", update, move |table| table.set(0, Some(item))).await.map(drop)
            }
            5 => {
                let next = async |values: &mut Values<Item>| Ok(Change::Variable(values.next().await?));
                client.watch("watch", ALL_KEYS, self.watch(), next).await
            }
            _ => self.read(client).await,
        }
    }
}

impl Subject for DistributedLong {
    const KIND: &str = "long";
    const METHODS: &str = "get set get_and_set compare_and_set add_and_get get_and_add increment_and_get \
        decrement_and_get get_and_increment get_and_decrement watch fenced";

    async fn open(atomix: &Atomix) -> Step<Self> {
        atomix.long("/long").await
    }

    fn reading(&self, consistency: Consistency) -> Option<Self> {
        Some(self.with_consistency(consistency))
    }

    fn guarded(&self, guard: &LockGuard) -> Option<Self> {
        Some(self.fenced(guard))
    }

    fn write<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let delta = client.program.random(-1_000..1_000);
        match client.program.random(0..7) {
            0 => add(client, "add_and_get", self.add_and_get(delta), delta, delta),
            1 => add(client, "get_and_add", self.get_and_add(delta), delta, 0),
            2 => add(client, "increment_and_get", self.increment_and_get(), 1, 1),
            3 => add(client, "decrement_and_get", self.decrement_and_get(), -1, -1),
            4 => add(client, "get_and_increment", self.get_and_increment(), 1, 0),
            5 => add(client, "get_and_decrement", self.get_and_decrement(), -1, 0),
            // This overflows if the number is positive.
            _ => add(client, "add_and_get", self.add_and_get(i64::MAX), i64::MAX, i64::MAX),
        }
    }

    fn read<'a>(&self, client: &'a Client<'_>) -> Pending<'a> {
        let get = client.read("get", self.get(), number);
        Box::pin(async { get.await.map(drop) })
    }

    async fn call(&self, client: &Client<'_>) -> Step {
        let new = client.program.serial() * 10_000;
        match client.program.random(0..10) {
            0 => client.write("set", self.set(new), move |table| _ = table.set(0, item(new))).await,
            1 => {
                let model = move |table: &mut Table| table.set(0, item(new)).map_or(0, |old| old.id);
                client.write("get_and_set", self.get_and_set(new), model).await.map(drop)
            }
            2 | 3 => {
                let old = client.read("get", self.get(), number).await?;
                let model = move |table: &mut Table| table.exchange(0, item(old), item(new));
                client.write("compare_and_set", self.compare_and_set(old, new), model).await.map(drop)
            }
            4 => {
                let next =
                    async |numbers: &mut ValueWatch<i64>| Ok(Change::Variable(item(numbers.next().await?)));
                client.watch("watch", ALL_KEYS, self.watch(), next).await
            }
            5 | 6 => self.read(client).await,
            _ => self.write(client).await,
        }
    }
}

/// Records an addition of `delta`, whose reply exceeds the number before by `offset`.
fn add<'a>(
    client: &'a Client<'_>,
    method: &'static str,
    call: impl Future<Output = Result<i64, CallError<Overflow>>> + 'a,
    delta: i64,
    offset: i64,
) -> Pending<'a> {
    let call = async {
        match call.await {
            Err(CallError::Refused(Overflow)) => Ok(None),
            result => result.map(Some),
        }
    };
    let add = client.write(method, call, move |table| {
        let before = number(table);
        table.set(0, item(before.checked_add(delta)?));
        Some(before + offset)
    });
    Box::pin(async { add.await.map(drop) })
}

/// A number begins at zero, so the empty table stands for zero.
fn item(number: i64) -> Option<Item> {
    (number != 0).then_some(Item::small(number))
}

fn number(table: &Table) -> i64 {
    table.get(0).map_or(0, |item| item.id)
}
