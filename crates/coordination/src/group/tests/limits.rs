//! Tests each of a group's limits with values just within it and just beyond it.

use atomix_resource::{Caller, Content, Measure, Operation, SizeChange, limits, memory};
use test_histories::{Client, NO_REQUEST, PATH, State};

use super::*;

/// Bytes that a member counts beside its id and its data.
const MEMBER_BYTES: usize = 64;
const MIB: usize = 1 << 20;
/// Number of outputs of half a mebibyte that fill an outbox.
const FILLING: usize = (limits::OPTIONAL_EVENTS_BYTES as usize / 4 * 3).div_ceil(MIB / 2);

/// Returns a cluster without audits, which take too long with large data, and a client.
fn start() -> (Loopback, Client<Group>) {
    let loopback = Loopback::new(crate::register(Registry::new()));
    let client = Client::open(&loopback, &());
    (loopback, client)
}

fn join(id: &str, bytes: usize) -> Join {
    Join { how: How::Persistent { id: id.into(), forget_after_ms: None }, data: vec![0; bytes].into() }
}

/// Returns a task of this size for the member `a`.
fn task(bytes: usize) -> Execute {
    Execute { to: "a".into(), name: "t".into(), body: vec![0; bytes - 1].into(), after_ms: 0 }
}

fn serve(client: &Client<Group>) {
    client.run(join("a", 0)).unwrap();
    assert!(client.run(Serve { names: vec!["t".into()] }));
}

/// Lets the member `a` run a task of the caller, with an output of this size.
fn answer(member: &Client<Group>, caller: &Client<Group>, bytes: usize) {
    assert_eq!(caller.run(task(1)), Verdict::Waiting);
    assert!(member.run(Finish { task: caller.index(), end: TaskEnd::Done(vec![0; bytes].into()) }));
}

/// Returns a muted caller whose outbox is full.
fn slow_caller(loopback: &Loopback, member: &Client<Group>) -> Client<Group> {
    let caller = Client::open(loopback, &());
    loopback.mute(caller.session());
    (0..FILLING).for_each(|_| answer(member, &caller, MIB / 2));
    caller
}

#[test]
fn ids_and_data_have_a_maximum_size() {
    let (_loopback, client) = start();
    let most = MIB - 256 - MEMBER_BYTES;
    for (id, bytes, refusal) in [
        (0, 0, Some(JoinRefusal::BadId)),
        (257, 0, Some(JoinRefusal::BadId)),
        (256, most + 1, Some(JoinRefusal::Full)),
        (256, most, None),
    ] {
        assert_eq!(client.run(join(&"i".repeat(id), bytes)).err(), refusal, "{id}, {bytes}");
    }
}

#[test]
fn a_handle_reads_the_members_behind_a_full_page() {
    let full = (64 << 10) - 1 - MEMBER_BYTES;
    for (bytes, first_page) in [(full - 1, 2), (full, 1), (full + 1, 1)] {
        let (loopback, client) = start();
        client.run(join("a", bytes)).unwrap();
        let page = client.ask(op::Members { after: None });
        assert_eq!(state::is_last_page(&page), bytes < full);
        Client::<Group>::open(&loopback, &()).run(join("b", 0)).unwrap();
        assert_eq!(client.ask(op::Members { after: None }).len(), first_page);
        let group = ready(Texts::open(&loopback.session(), PATH)).unwrap();
        assert_eq!(ready(group.members()).unwrap().len(), 2);
    }
}

#[test]
fn only_a_new_or_growing_persistent_member_needs_room_in_the_quota() {
    let (loopback, client) = start();
    client.run(join("a", 0)).unwrap();
    let State(group) = State::<Group>::read(&loopback.snapshot());
    let caller =
        Caller { session: client.session(), instance: client.handle.instance(), sequence: NO_REQUEST };
    for (join, added) in [
        (join("a", 1_024), None),
        (join("a", 1_025), Some(1_026 + MEMBER_BYTES)),
        (join("b", 5), Some(6 + MEMBER_BYTES)),
        (Join { how: How::Temporary, data: Bytes::new() }, None),
    ] {
        let body = postcard::to_allocvec(&join).unwrap().into();
        let change = |measure, number| (Group::HOOKS.size_change)(&group, measure, caller, number, &body);
        assert_eq!(change(Measure::Memory, Join::NUMBER), added.map(SizeChange::adding));
        assert_eq!(change(Measure::Bytes, Join::NUMBER), None);
        assert_eq!(change(Measure::Memory, SetData::NUMBER), None);
    }
}

#[test]
fn members_and_their_data_and_deadlines_count_as_memory() {
    let estimate = |members: usize, bytes: usize, forget_after_ms| {
        let (loopback, client) = start();
        for id in 0..members {
            let how = How::Persistent { id: id.to_string(), forget_after_ms };
            client.run(Join { how, data: vec![0; bytes].into() }).unwrap();
            assert!(client.run(Leave { how: Leaving::Stays }));
        }
        // A size does not expose its fields.
        let size = State::<Group>::read(&loopback.snapshot()).size();
        (0..MIB).find(|memory| size.with_memory(*memory) == size).expect("less than a mebibyte")
    };
    let three = estimate(3, 0, None);
    assert!(three - estimate(2, 0, None) > MEMBER_BYTES + memory::REQUEST + memory::item::<String>());
    assert_eq!(estimate(3, 100, None) - three, 300);
    // Each deadline has room for two copies of the longest id.
    assert_eq!(estimate(3, 0, Some(1_000)) - three, memory::deadlines::<String>(3) + 3 * 2 * 256);
    let listed = Listed { data: "data".into(), status: Status::Alive };
    assert_eq!(<Group as Content>::bytes(&"ada".into(), &listed), 7, "the size in a client's view");
}

#[test]
fn a_member_has_at_most_256_tasks_or_one_mebibyte_at_a_time() {
    for (bytes, most, reports) in
        [(1, 256, false), (MIB / 4, 4, false), (MIB / 4, 4, true), (MIB / 4 + 1, 3, false)]
    {
        let (loopback, client) = start();
        serve(&client);
        if reports {
            // A stuck handler does not lift the limit of the others.
            let stalls = Stalls { handlers: ["other".into()].into(), ..Stalls::default() };
            client.run(Report { serve: client.sequence(), stalls });
        }
        for _ in 0..=most {
            assert_eq!(client.run(task(bytes)), Verdict::Waiting);
        }
        assert_eq!(client.events().len(), most, "tasks of {bytes} bytes");
        // The last task waits for a successor, whose stale command does not refuse it.
        let successor = Client::<Group>::open(&loopback, &());
        successor.run(join("a", 0)).unwrap();
        successor.run(StopServing { serve: NO_REQUEST });
        serve(&successor);
        assert_eq!(successor.events().len(), 1);
    }
}

#[test]
fn a_full_group_drops_only_the_tasks_of_ended_callers() {
    let (loopback, client) = start();
    serve(&client);
    let stalls = Stalls { handlers: ["t".into()].into(), ..Stalls::default() };
    client.run(Report { serve: client.sequence(), stalls });
    let callers = [0; 2].map(|_| Client::<Group>::open(&loopback, &()));
    let fill = |caller: &Client<Group>, tasks| {
        (0..tasks).for_each(|_| assert_eq!(caller.run(task(MIB / 2)), Verdict::Waiting));
    };
    let busy = Verdict::Granted(TaskEnd::Refused(TaskRefusal::Busy));
    fill(&callers[0], 2);
    fill(&callers[1], 126);
    assert_eq!(client.run(task(1)), busy);
    loopback.close(callers[0].session());
    fill(&client, 2);
    assert_eq!(client.run(task(1)), busy);
}

#[test]
fn only_a_large_output_of_a_reporting_member_waits_for_a_full_outbox() {
    for (reports, bytes, waits) in [(true, 256, true), (true, 255, false), (false, 256, false)] {
        let (loopback, client) = start();
        let first_size = client.size();
        serve(&client);
        if reports {
            client.run(Report { serve: client.sequence(), stalls: Stalls::default() });
        }
        let caller = slow_caller(&loopback, &client);
        answer(&client, &caller, bytes);
        loopback.advance(Duration::from_millis(30));
        // A later output does not postpone the check of the outbox.
        answer(&client, &caller, bytes);
        loopback.unmute(caller.session());
        let held = if waits { 2 } else { 0 };
        assert_eq!(caller.events().len(), FILLING + 2 - held, "{reports}, {bytes}");
        loopback.advance(Duration::from_millis(20));
        assert_eq!(caller.events().len(), held);
        let (before, _) = loopback.applied();
        loopback.advance(Duration::from_secs(1));
        assert!(loopback.applied().0.0 < before.0 + 10, "the checks go on without a held output");
        assert!(client.run(Remove { id: "a".into() }));
        client.assert_size(first_size);
    }
}

#[test]
fn at_most_256_mebibytes_of_outputs_wait_for_slow_callers() {
    let (loopback, client) = start();
    serve(&client);
    client.run(Report { serve: client.sequence(), stalls: Stalls::default() });
    let caller = slow_caller(&loopback, &client);
    // A held output also counts the name of its task.
    (0..511).for_each(|_| answer(&client, &caller, MIB / 2 - 1));
    answer(&client, &caller, MIB / 2 + 1);
    let request = caller.sequence();
    answer(&client, &caller, MIB / 2);
    loopback.unmute(caller.session());
    let verdict =
        Verdict::Granted(TaskEnd::NoOutput("256 MiB of outputs wait for slow callers already".into()));
    assert_eq!(caller.events()[FILLING..], [GroupEvent::Ended(GrantEvent::Decided { request, verdict })]);
}
