//! Part (i): three clients publish to a topic and send each other requests over a message bus. The requests
//! continue even while all servers are frozen.

use std::time::Duration;

use atomix::{Atomix, DistributedMessageBus, DistributedTopic};
use rustix::process::Signal;
use tokio::time::sleep;

use crate::demo::stage::Stage;
use crate::demo::tasks::{Log, Tasks};
use crate::exit::Result;

/// The names of the clients.
const IDS: [&str; 3] = ["ada", "bob", "eve"];
/// How many responses or messages each client must receive from every client before the demo continues.
const ANSWERS: usize = 10;
/// The name under which the consumers register on the bus.
const GREET: &str = "greet";
/// The interval at which each client publishes messages and sends requests.
const PACE: Duration = Duration::from_millis(20);

/// A record of a topic message or a bus response that a client received.
struct Receipt {
    client: &'static str,
    /// The client that published or responded, or `None` if the request failed.
    from: Option<String>,
    /// The number of the topic message, or `None` for a bus response.
    message: Option<u64>,
}

/// Waits until each client has received `ANSWERS` more messages or responses from every client, counting only
/// those that match `is_wanted`.
async fn more(clients: &mut Tasks<Receipt>, is_wanted: fn(&&Receipt) -> bool) -> Result {
    let are_enough = |new: &[Receipt]| {
        let wanted = |client| new.iter().filter(is_wanted).filter(move |got| got.client == client);
        let count = |client, from| wanted(client).filter(|got| got.from.as_deref() == Some(from)).count();
        IDS.into_iter().all(|client| IDS.into_iter().all(|from| count(client, from) >= ANSWERS))
    };
    clients.wait_for("messages and answers", are_enough).await
}

pub(super) async fn run(stage: &mut Stage) -> Result {
    stage.part(
        "a topic and a message bus",
        "(i) three clients publish to a topic, and send each other requests over a message bus",
    );
    let mut clients = Tasks::new();
    for id in IDS {
        clients.running.spawn(talk(id, stage.connect().await?, clients.log.clone()));
    }
    more(&mut clients, |got| got.message.is_none()).await?;
    stage.step("every client received responses from all three clients");
    let known = clients.log.borrow().len();
    signal_all(stage, Signal::STOP)?;
    let answered = more(&mut clients, |got| got.message.is_none()).await;
    signal_all(stage, Signal::CONT)?;
    answered?;
    stage.step("requests on the bus kept working while all servers were frozen");
    more(&mut clients, |got| got.message.is_some()).await?;
    let received = clients.log.send_replace(Vec::new());
    let unanswered = received[known..].iter().filter(|got| got.from.is_none()).count();
    stage.check("each request was answered", &format!("{unanswered} unanswered"), unanswered == 0);
    let [first, others @ ..] = IDS.map(|id| {
        let own = received.iter().filter(|got| got.client == id);
        own.filter_map(|got| Some((&got.from, got.message?))).collect::<Vec<_>>()
    });
    let same = others.iter().map(|other| in_common(&first, other)).min().flatten();
    let measured = same.map_or("they differ".into(), |same| format!("{same} messages"));
    stage.check(
        "all subscribers received the same messages in the same order",
        &measured,
        same > Some(ANSWERS),
    );
    Ok(())
}

fn signal_all(stage: &Stage, signal: Signal) -> Result {
    (0..stage.cluster.size()).try_for_each(|server| Ok(stage.cluster.signal(server, signal)?))
}

/// Runs one client, which uses both the topic and the bus until an operation fails.
async fn talk(id: &'static str, atomix: Atomix, log: Log<Receipt>) -> Result {
    let record = |from, message| log.send_modify(|log| log.push(Receipt { client: id, from, message }));
    let topic: DistributedTopic<(String, u64)> = atomix.topic("/demo/news").await?;
    let bus: DistributedMessageBus = atomix.bus("/demo/bus").await?;
    bus.open("127.0.0.1:0").await?;
    let mut consumer = bus.consumer::<(), String>(GREET).await?;
    let mut messages = topic.on_message().await?;
    let publish = async {
        for number in 1.. {
            topic.publish(&(id, number)).await?;
            sleep(PACE).await;
        }
        Ok(())
    };
    let receive = async {
        loop {
            let (from, number) = messages.next().await?;
            record(Some(from), Some(number));
        }
    };
    let answer = async {
        loop {
            consumer.next().await?.reply(&id.into())?;
        }
    };
    let request = async {
        loop {
            record(bus.producer(GREET).send(&()).await.ok(), None);
            sleep(PACE).await;
        }
    };
    tokio::select! {
        end = publish => end,
        end = receive => end,
        end = answer => end,
        end = request => end,
    }
}

/// Compares the messages of two subscribers, which may have started and stopped at different times. Returns
/// the length of the part that overlaps, or `None` if there is no overlap or the messages in it differ.
fn in_common<T: PartialEq>(one: &[T], other: &[T]) -> Option<usize> {
    let first = |of: &[T], wanted: &T| of.iter().position(|message| message == wanted);
    let (one, other) = match (first(one, other.first()?), first(other, one.first()?)) {
        (Some(begin), _) => (&one[begin..], other),
        (None, Some(begin)) => (one, &other[begin..]),
        (None, None) => return None,
    };
    let is_same = one.iter().zip(other).all(|(one, other)| one == other);
    is_same.then_some(one.len().min(other.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_are_missing_or_in_another_order_are_noticed() {
        assert_eq!(in_common(&[1, 2, 3, 4], &[3, 4, 5]), Some(2));
        assert_eq!(in_common(&[3, 4, 5], &[1, 2, 3, 4]), Some(2));
        for other in [&[1, 3][..], &[2, 1, 3], &[7, 8], &[]] {
            assert_eq!(in_common(&[1, 2, 3, 4], other), None, "{other:?}");
        }
    }
}
