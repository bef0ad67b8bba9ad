//! Checks that the message bus handles each request at most once, even under faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::messaging::bus::Consumer;
use atomix::{Atomix, BusError, DistributedMessageBus, Session};
use atomix_programs::simulate_known;
use atomix_sim::{Result, mark, now};
use tokio::time::{Instant, sleep, timeout};

use crate::coordination::client::{Client, exercise, expect, lasts_until, within};
use crate::coordination::ledger::{Ledger, Message};

#[rustfmt::skip]
const MARKS: &[&str] = &[
    "bus.open", "bus.consumer", "bus.send", "bus.reply", "bus.unanswered", "bus.not_done", "bus.timed_out",
    "bus.abandoned", "bus.one_way",
];
/// The name that all programs serve.
const SHARED: &str = "shared";

#[test]
fn bus_requests_are_handled_at_most_once() {
    simulate_known(MARKS, 10, &[27], |world| exercise(world, Model::default(), program, audit));
}

#[derive(Default)]
struct Model {
    ledger: Ledger,
    /// The names of the programs. Each serves its own name as long as it runs.
    programs: RefCell<BTreeSet<String>>,
    /// Names that one consumer serves for a short time, with the true time until which they are registered.
    offers: RefCell<BTreeMap<String, Duration>>,
}

async fn program(client: &Client, model: &Model) -> Result {
    let session = client.session().await?;
    let bus = client.atomix.bus("/bus").await?;
    assert_eq!(bus.path(), "/bus");
    let name = client.process.name();
    let address = format!("{name}:9000");
    assert_eq!(bus.open(&address).await?, address);
    mark("bus.open");
    let own = bus.consumer(&name);
    let shared = bus.consumer(SHARED);
    let mut own = own.await?;
    let mut shared = shared.await?;
    model.programs.borrow_mut().insert(name);
    // A new consumer registers all names again, which would hide a recovery that does not.
    let offers = client.one_in(2);
    let activities = async {
        tokio::join!(
            consume(client, model, &mut own),
            consume_with_breaks(client, model, &mut shared),
            client.repeat("give up", async || give_up(client, model, &bus).await),
            client.repeat("offer", async || if offers { offer(client, model, &bus).await } else { Ok(()) }),
            client.repeat("ask an offer", async || ask_offer(client, model, &bus, &*session).await),
            client.repeat("ask any", async || ask(client, model, &bus, SHARED)
                .await
                .map(drop)
                .map_err(Into::into)),
            client.repeat("ask each", async || {
                let programs = model.programs.borrow().clone();
                for name in programs {
                    ask(client, model, &bus, &name).await?;
                }
                Ok(())
            }),
        )
    };
    client.run(activities).await
}

/// Checks that a new client reaches each program, and that dropped consumers are withdrawn.
async fn audit(atomix: &Atomix, model: &Model) -> Result {
    let bus = atomix.bus("/bus").await?;
    bus.open("auditor:9000").await?;
    let programs = model.programs.borrow().clone();
    let offers = model.offers.borrow().clone();
    for name in programs {
        let message = model.ledger.message(0);
        model.ledger.answered(message.number, bus.producer(&name).send(&message).await)?;
    }
    for name in offers.into_keys() {
        let answer = bus.producer(&name).send::<_, Message>(&model.ledger.message(0)).await;
        expect("a dropped consumer", answer.err(), Some(BusError::NoConsumer(name)))?;
    }
    Ok(())
}

/// Answers each request with itself, but drops a few.
async fn consume(client: &Client, model: &Model, consumer: &mut Consumer<Message, Message>) {
    while let Ok(request) = consumer.next().await {
        let message = request.message().clone();
        model.ledger.handle(&message);
        if !client.one_in(100) {
            assert_eq!(request.reply(&message), Ok(()));
            mark("bus.reply");
        }
    }
    assert!(!client.recovers, "a consumer of a client that recovers has ended");
}

/// Is stuck now and then, so that callers recall their requests.
async fn consume_with_breaks(client: &Client, model: &Model, consumer: &mut Consumer<Message, Message>) {
    while timeout(client.millis(0..3_000), consume(client, model, consumer)).await.is_err() {
        sleep(client.millis(0..1_500)).await;
    }
}

/// Sends a one-way request, and one for which it waits only briefly.
async fn give_up(client: &Client, model: &Model, bus: &DistributedMessageBus) -> Result {
    let producer = bus.producer(SHARED);
    let message = model.ledger.draw(client);
    drop(producer.send::<_, Message>(&model.ledger.draw(client)));
    mark("bus.one_way");
    match timeout(client.millis(0..20), producer.send(&message)).await {
        Ok(answer) => model.ledger.answered(message.number, answer)?,
        Err(_) => mark("bus.abandoned"),
    }
    Ok(())
}

/// Serves a new name for a short time.
async fn offer(client: &Client, model: &Model, bus: &DistributedMessageBus) -> Result {
    let name = format!("offer-{}", model.ledger.message(0).number);
    let session = client.session().await?;
    let mut consumer = bus.consumer(&name).await?;
    mark("bus.consumer");
    let time = client.millis(0..2_000);
    let until = lasts_until(&*session).min(now() + time / 2);
    model.offers.borrow_mut().insert(name.clone(), until);
    let _ = timeout(time, consume(client, model, &mut consumer)).await;
    Ok(())
}

/// Asks the only consumer of a name. A live client knows the name, and its requests arrive in their order.
async fn ask_offer(
    client: &Client,
    model: &Model,
    bus: &DistributedMessageBus,
    session: &dyn Session,
) -> Result {
    // An offer that has just ended is drawn too.
    model.offers.borrow_mut().retain(|_, until| *until + Duration::from_secs(1) > now());
    let Some((name, until)) = client.choose(model.offers.borrow().clone()) else { return Ok(()) };
    let until = until.min(lasts_until(session));
    match ask(client, model, bus, &name).await {
        Ok(numbers) => {
            let arrivals: Vec<_> = numbers.into_iter().map(|number| model.ledger.arrival(number)).collect();
            assert!(arrivals.is_sorted(), "requests to {name} arrive in the order {arrivals:?}");
        }
        Err(BusError::NoConsumer(_)) => assert!(now() >= until, "a live client does not know {name}"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Sends some requests at once. Returns their numbers if all were handled.
async fn ask(
    client: &Client,
    model: &Model,
    bus: &DistributedMessageBus,
    name: &str,
) -> Result<Vec<u64>, BusError> {
    let limit = client.millis(100..3_000);
    let producer = bus.producer(name).with_timeout(limit);
    let end = Instant::now() + limit;
    let messages = (0..client.burst()).map(|_| model.ledger.draw(client));
    let calls: Vec<_> = messages.map(|message| (message.number, producer.send(&message))).collect();
    let mut outcomes = Vec::new();
    for (number, call) in calls {
        let answer = within("a request", end.saturating_duration_since(Instant::now()), call).await;
        let outcome = model.ledger.answered(number, answer);
        match &outcome {
            Ok(()) => mark("bus.send"),
            Err(BusError::Unanswered) => {
                assert!(model.ledger.arrival(number).is_some(), "no consumer has dropped request {number}");
                mark("bus.unanswered");
            }
            Err(BusError::TimedOut) => mark("bus.timed_out"),
            Err(error) if error.is_not_done() => mark("bus.not_done"),
            Err(_) => {}
        }
        outcomes.push(outcome.map(|()| number));
    }
    outcomes.into_iter().collect()
}
