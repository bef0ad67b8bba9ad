//! Tests linearizable reads on followers (Q6).

use std::time::Duration;

use atomix_protocol::InstanceId;
use atomix_protocol::client::Consistency::Linearizable;
use atomix_protocol::envelope::{Envelope, Operation};
use bytes::Bytes;

use crate::support::world::{World, words};

/// Returns three servers, a follower, a writer, and a client that reads at that follower.
fn world() -> (World, usize, usize, usize) {
    let mut world = World::formed(3);
    let follower = (world.leader().expect("one") + 1) % 3;
    let (writer, reader) = (world.client(None), world.client(Some(follower)));
    world.session(writer);
    world.session(reader);
    world.run(Duration::from_secs(2));
    (world, follower, writer, reader)
}

/// A client sends only the queries of resources to a follower.
fn ask(world: &mut World, client: usize) -> u64 {
    let query = Envelope::Operation(Operation { instance: InstanceId(1), number: 1 }, Bytes::new());
    world.send_query(client, query.encode(), Linearizable)
}

fn answer(world: &mut World, client: usize, number: u64) -> String {
    world.until("an answer", |world| world.clients[client].answers.contains_key(&number));
    words(&world.clients[client].answers[&number])
}

fn read(world: &mut World, client: usize) -> String {
    let number = ask(world, client);
    answer(world, client, number)
}

fn answered(world: &World, server: usize) -> u64 {
    world.status(server).counters.queries_answered
}

#[test]
fn q6_a_follower_answers_with_what_another_client_has_just_written() {
    let (mut world, follower, writer, reader) = world();
    for count in 1..=10 {
        world.write(writer, "x");
        assert_eq!(read(&mut world, reader), vec!["x"; count].join(","));
    }
    assert_eq!([follower, world.leader().expect("one")].map(|server| answered(&world, server)), [10, 0]);
}

#[test]
fn q6_a_follower_without_its_leader_answers_nothing() {
    let (mut world, follower, writer, reader) = world();
    for other in (0..3).filter(|other| *other != follower) {
        world.cut(follower, other);
    }
    world.write(writer, "a");
    assert_eq!((read(&mut world, reader).as_str(), answered(&world, follower)), ("a", 0));
    world.heal();
    world.run(Duration::from_secs(5));
    assert_eq!((read(&mut world, reader).as_str(), answered(&world, follower)), ("a", 1));
}

#[test]
fn q6_a_leader_without_a_majority_gives_no_read_index() {
    let mut world = World::formed(5);
    let leader = world.leader().expect("one");
    let follower = (leader + 1) % 5;
    let reader = world.client(Some(follower));
    world.write(reader, "a");
    world.run(Duration::from_secs(2));
    assert_eq!((read(&mut world, reader).as_str(), answered(&world, follower)), ("a", 1));
    for other in (0..5).filter(|other| ![leader, follower].contains(other)) {
        world.cut(leader, other);
        world.cut(follower, other);
    }
    assert_eq!((read(&mut world, reader).as_str(), answered(&world, follower)), ("a", 1));
}

#[test]
fn q6_reads_survive_the_loss_of_the_leader_and_of_the_follower() {
    for loses_leader in [true, false] {
        let (mut world, follower, writer, reader) = world();
        world.write(writer, "a");
        let numbers = [(); 5].map(|()| ask(&mut world, reader));
        world.vanish(if loses_leader { world.leader().expect("one") } else { follower });
        assert_eq!(numbers.map(|number| answer(&mut world, reader, number)), ["a"; 5]);
    }
}

#[test]
fn q6_a_follower_that_lags_for_long_delays_few_reads() {
    let (mut world, follower, writer, reader) = world();
    world.servers[follower].calls_hang = true;
    world.write(writer, "a");
    let mut delayed = 0;
    for _ in 0..80 {
        let asked = world.now;
        assert_eq!(read(&mut world, reader), "a");
        delayed += usize::from(world.now.since(asked) > Duration::from_millis(50));
        world.run(Duration::from_millis(100));
    }
    assert!((1..=4).contains(&delayed), "{delayed} reads were delayed");
}
