//! Tests creating and deleting resources, closing clients, and generating IDs.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use atomix::collections::queue::Returned;
use atomix::{
    Deleted, DistributedIdGenerator, DistributedLong, DistributedQueue, DistributedSet, Error, Listed,
    MapError, ResourceError, Resumed, SessionEnd, WatchEnd,
};
use atomix_sim::mark;

use crate::data::program::{Program, Step, check_known, ends, run};

const MARKS: &str = "atomix.create atomix.exists atomix.keys atomix.keys_of atomix.delete atomix.delete_forced \
    atomix.resume atomix.close atomix.states taken.lost ids.next_id ids.next_block";

type Set = DistributedSet<i64>;

#[test]
fn resources_and_clients_begin_and_end() {
    check_known(MARKS, 6, &[10], |world| {
        let all_ids = Rc::new(RefCell::new(BTreeSet::new()));
        run(world, async move |program| {
            let ids = program.atomix.ids("/ids").await?;
            let mut last_id = 0;
            let step = async || {
                // The path belongs to this step alone.
                let path = format!("/steps/{}", program.serial());
                match program.random(0..8) {
                    0 | 1 => create_and_delete(program, &path).await,
                    2 => delete_in_use(program, &path).await,
                    3 => close(program, &path).await,
                    4 => close_with_item(program, &path).await,
                    _ => draw_ids(program, &ids, &mut last_id, &all_ids).await,
                }
            };
            program.repeat(step).await
        });
    });
}

/// A handle of a deleted resource never reaches a later one, not even after its client has recovered.
async fn create_and_delete(program: &Program, parent: &str) -> Step {
    let atomix = &program.atomix;
    let path = &format!("{parent}/set");
    assert_eq!(atomix.exists(path).await?, None);
    let (shared, own): (Set, Set) = (atomix.set(path).await?, atomix.create(path).await?);
    shared.add(&1).await?;
    assert!(own.contains(&1).await?, "two instances of {path} differ");
    mark("atomix.create");
    let mut changes = own.watch().await?;
    program.beat().await;
    assert_eq!(atomix.exists(path).await?.as_deref(), Some("set"));
    mark("atomix.exists");
    assert_eq!(atomix.keys(parent).await?, [Listed { path: path.clone(), kind: "set".into() }]);
    mark("atomix.keys");
    assert_eq!(atomix.keys_of::<Set>(parent).await?, [path.as_str()]);
    assert_eq!(atomix.keys_of::<DistributedLong>(parent).await?, [""; 0]);
    mark("atomix.keys_of");
    assert_eq!(atomix.resume(path).await?, Resumed::NotStopped);
    mark("atomix.resume");

    assert!(atomix.delete(path).await?, "{path} is lost");
    let end = changes.next().await.expect_err("the set had no change");
    assert!(matches!(end, WatchEnd::Deleted | WatchEnd::SessionEnded), "{end}");
    program.beat().await;
    assert_eq!(atomix.exists(path).await?, None, "{path} is back");
    let later: Set = atomix.set(path).await?;
    program.beat().await;
    for old in [shared, own] {
        match old.add(&2).await.expect_err("the handle of a deleted set has written") {
            MapError::Resource(ResourceError::Deleted) => {}
            error => return Err(error.into()),
        }
    }
    assert!(later.is_empty().await?, "a new set has values");
    assert!(atomix.delete(path).await? && !atomix.delete(path).await?);
    mark("atomix.delete");
    Ok(())
}

/// Only force deletes a queue while a client holds an item.
async fn delete_in_use(program: &Program, path: &str) -> Step {
    let queue: DistributedQueue<i64> = program.atomix.queue(path).await?;
    queue.push(&1).await?;
    let taken = queue.take().await?;
    program.beat().await;
    match program.atomix.delete(path).await {
        Err(Error::Resource(ResourceError::InUse(_))) => {}
        result => {
            return result.map(|_| assert!(taken.valid_for().is_zero(), "{path} was deleted while in use"));
        }
    }
    assert_eq!(program.atomix.delete_forced(path).await?, Deleted::Gone);
    mark("atomix.delete_forced");
    Ok(())
}

/// A second client closes its session. Its submitted writes come first, and later ones are not done.
async fn close(program: &Program, path: &str) -> Step {
    let second = program.process.client().end_with_session().connect(program.process.servers()).await?;
    let long = second.long(path).await?;
    program.beat().await;
    let additions: Vec<_> = (0..5).map(|_| long.increment_and_get()).collect();
    second.close().await?;
    let refusal = long.add_and_get(100).await.expect_err("a closed client has written");
    assert!(refusal.is_not_done(), "{refusal}");
    assert!(ends(&second).await, "a closed client has the state {:?}", *second.states().borrow());
    mark("atomix.states");
    let (mut done, mut unknown) = (0, 0);
    for addition in additions {
        match addition.await {
            Ok(_) => done += 1,
            Err(error) => unknown += i64::from(error.is_unknown()),
        }
    }
    let number = program.atomix.long(path).await?.get().await?;
    assert!((done..=done + unknown).contains(&number), "{number} after {done} done and {unknown} unknown");
    if second.session_end() == Some(SessionEnd::Closed) && done == 5 {
        mark("atomix.close");
    }
    Ok(())
}

/// A client that closes its session loses its item, and the next client gets it.
async fn close_with_item(program: &Program, path: &str) -> Step {
    let queue: DistributedQueue<i64> = program.atomix.queue(path).await?;
    queue.push(&1).await?;
    let second = program.process.client().end_with_session().connect(program.process.servers()).await?;
    let lost = second.queue::<i64>(path).await?.take().await?;
    second.close().await?;
    let taken = queue.take().await?;
    assert!(lost.valid_for().is_zero(), "two clients hold the item of {path}");
    lost.lost().await;
    assert_eq!((*taken, taken.attempts(), taken.returned()), (1, 2, Some(Returned::SessionEnded)));
    assert!(taken.done().await?);
    mark("taken.lost");
    Ok(())
}

/// The ids of a handle ascend, and no id is given out twice by any generator.
async fn draw_ids(
    program: &Program,
    ids: &DistributedIdGenerator,
    last: &mut u64,
    all: &RefCell<BTreeSet<u64>>,
) -> Step {
    let record = |id| assert!(all.borrow_mut().insert(id), "the id {id} was given out twice");
    let other = program.atomix.ids(&format!("/ids/{}", program.random(0..2))).await?;
    record(other.next_id().await?);
    mark("ids.next_id");
    let uses_up_block = program.one_in(30);
    for _ in 0..if uses_up_block { 4_100 } else { 3 } {
        let id = ids.next_id().await?;
        assert!(id > *last, "the id {id} follows {last}");
        *last = id;
        record(id);
    }
    if uses_up_block {
        mark("ids.next_block");
    }
    Ok(())
}
