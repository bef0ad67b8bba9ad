//! Contract rows for the message bus.

use atomix::DistributedMessageBus;
use atomix::messaging::{Consumer, Producer, Request};

use crate::contract::frame::{Background, Item, Step, Table, TableOf, burst, catch};

const ADDRESS: &str = "program:0";

pub(super) fn bus() -> Table {
    let table = TableOf::new(async |x| x.atomix.bus(&x.path).await)
        .value_limit(2 << 20)
        .beside(async |bus, _| {
            bus.open(ADDRESS).await?;
            let mut count = 0;
            let counter = answer(bus.consumer("count").await?, move |_| {
                count += 1;
                count.into()
            });
            Ok([
                Background::spawn(answer(bus.consumer("echo").await?, Item::clone)),
                Background::spawn(counter),
            ])
        })
        .order(async |bus, _| {
            burst(&bus.producer("count"), async |count: &Producer, n| {
                Ok(count.send::<_, Item>(&Item::from(n)).await?.number())
            })
            .await
        });
    rows!(table, |bus, x| {
        Producer {
            calls send: bus.producer("echo").send::<_, Item>(&x.value()).await?;
            calls with_buffer: bus.producer("echo").with_buffer(usize::MAX).send::<_, Item>(&x.value()).await?;
            calls with_timeout: bus.producer("echo").with_timeout(x.time()).send::<_, Item>(&x.value()).await?;
        }
        DistributedMessageBus {
            calls producer: bus.producer("count").send::<_, Item>(&x.value()).await?;
            calls consumer: bus.consumer::<Item, Item>("idle").await?;
        }
        Consumer {
            waits next: bus.consumer::<Item, Item>("idle").await?.next().await?;
        }
        Request {
            calls reply: ask_itself(bus, &x.number.to_string(), x.value()).await?;
            calls abandoned: abandoned(bus, &x.number.to_string()).await?.abandoned().await;
        }
    })
}

/// A bus that the client has not opened.
pub(super) fn closed_bus() -> Table {
    rows!(TableOf::new(async |_| Ok(())), |_none, x| {
        DistributedMessageBus {
            calls open: x.atomix.bus(&format!("{}-{}", x.path, x.number)).await?.open(ADDRESS).await?;
            calls open_advertising:
                x.atomix.bus(&format!("{}-{}", x.path, x.number)).await?.open_advertising("0.0.0.0:0", ADDRESS).await?;
        }
    })
}

/// Answers all requests. A panic ends only the call of `next` or `reply` in which it happens.
async fn answer(mut consumer: Consumer<Item, Item>, mut answer: impl FnMut(&Item) -> Item) {
    let mut one = async || {
        let request = consumer.next().await?;
        let answer = answer(request.message());
        let _ = request.reply(&answer);
        Step::Ok(())
    };
    while !matches!(catch(one()).await, Ok(Err(_))) {}
}

async fn ask_itself(bus: &DistributedMessageBus, name: &str, answer: Item) -> Step<Item> {
    let mut consumer = bus.consumer::<(), Item>(name).await?;
    let asked = bus.producer(name).send(&());
    consumer.next().await?.reply(&answer)?;
    Ok(asked.await?)
}

/// Returns a request whose caller has given up.
async fn abandoned(bus: &DistributedMessageBus, name: &str) -> Step<Request<(), ()>> {
    let mut consumer = bus.consumer(name).await?;
    tokio::select! {
        biased;
        Err(error) = bus.producer(name).send::<_, ()>(&()) => Err(error.into()),
        request = consumer.next() => Ok(request?),
    }
}
