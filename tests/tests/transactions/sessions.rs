//! Tests transactions whose client gets a new session, or whose handles belong to different clients.

use std::cell::Cell;
use std::time::Duration;

use atomix::{Atomix, ClientState, Cluster, EndingSession, QueueSettings, Transaction, TransactionError};

use super::rival::Rival;
use super::{Test, until};

/// Returns a client that recovers, and one that ends its sessions.
async fn clients(cluster: &Cluster) -> Test<(Atomix, Atomix)> {
    let builder = cluster.client_builder().wait_for_recovery().recover_despite_guards();
    let builder = builder.session_timeout(Duration::from_secs(2));
    Ok((builder.connect(cluster.addresses()).await?, cluster.client().await?))
}

/// Ends the session of a client, and waits for its next one. The lost session keeps its grants for a while.
async fn lose_session(client: &Atomix, operator: &Atomix) -> EndingSession {
    let lost = client.session().await.expect("a session").id();
    let ending = operator.end_session(lost).await.expect("answered").expect("it is open");
    let is_later =
        |state: &ClientState| matches!(state, ClientState::Connected { session } if *session != lost);
    until(async || Ok(is_later(&client.states().borrow()))).await.expect("it recovers");
    ending
}

#[tokio::test(start_paused = true)]
async fn a_closure_goes_on_in_the_next_session_and_its_reads_still_count() -> Test {
    let cluster = Cluster::dev(1).await?;
    let (client, other) = clients(&cluster).await?;
    let (from, to) = (client.long("/from").await?, client.map::<u8, i64>("/to").await?);
    from.set(5).await?;
    for (change, expected_runs) in [(0, 1), (1, 2)] {
        let runs = Cell::new(0);
        let rival = Rival::default();
        let run = Transaction::run(async |txn| {
            let number = from.within(&txn).get().await?;
            if runs.replace(runs.get() + 1) == 0 {
                drop(lose_session(&client, &other).await);
                rival.interfere().await;
            }
            to.within(&txn).put(&0, &number);
            Ok(())
        });
        rival
            .beside(run, async || other.long("/from").await.expect("opens").add_and_get(change).await)
            .await?;
        assert_eq!((to.get(&0).await?, runs.get()), (Some(5 + change), expected_runs));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_guard_and_a_task_of_a_lost_session_stop_their_transactions() -> Test {
    let cluster = Cluster::dev(1).await?;
    let (client, other) = clients(&cluster).await?;
    let count = client.long("/count").await?;
    let tasks = client.task_queue::<u8>("/tasks", QueueSettings::default()).await?;
    tasks.submit(&1).await?;
    let task = tasks.take().await?;
    // This handle keeps the lock, and with it the latest token.
    let _lock = other.lock("/lock").await?;
    let guard = client.lock("/lock").await?.lock().await?;
    let fenced = count.fenced(&guard);
    let is_lost = Cell::new(false);
    let add = async |join: &dyn Fn(&Transaction)| {
        let closure = async |txn: Transaction| {
            let number = count.within(&txn).get().await?;
            count.within(&txn).set(number + 1);
            join(&txn);
            if !is_lost.replace(true) {
                lose_session(&client, &other).await.completed().await.expect("its grants end");
            }
            Ok(())
        };
        Transaction::run(closure).await
    };

    let refused = add(&|txn| task.within(txn).done()).await.expect_err("the task is lost");
    assert!(refused.is_not_done(), "{refused}");
    let refused = add(&|txn| _ = txn.require_held(&guard)).await.expect_err("the lock is lost");
    assert!(
        matches!(&refused, TransactionError::Unmet(part) if part.method() == "require_held"),
        "{refused}"
    );
    let refused = add(&|txn| _ = fenced.within(txn).add(1)).await.expect_err("the lock is lost");
    assert!(refused.is_not_done(), "{refused}");
    assert_eq!(count.get().await?, 0);

    let again = tasks.take().await?;
    add(&|txn| task.within(txn).done()).await.expect_err("another attempt has the task");
    add(&|txn| again.within(txn).done()).await?;
    let left = tasks.inspect().await?;
    assert_eq!((count.get().await?, left.ready, left.in_hand), (1, 0, 0));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn handles_of_two_clients_are_refused() -> Test {
    let cluster = Cluster::dev(1).await?;
    let (ada, bob) = (cluster.client().await?, cluster.client().await?);
    let (ours, theirs) = (ada.long("/ada").await?, bob.long("/bob").await?);
    let txn = Transaction::new();
    ours.within(&txn).add(1);
    theirs.within(&txn).add(1);
    let read =
        Transaction::run(async |txn| Ok(ours.within(&txn).get().await? + theirs.within(&txn).get().await?));
    for refused in [txn.commit().await.expect_err("two clients"), read.await.expect_err("two clients")] {
        assert!(refused.is_not_done() && refused.to_string().contains("the same client"), "{refused}");
        assert_eq!(refused.part().and_then(|part| part.path()), Some("/bob"));
    }
    assert_eq!((ours.get().await?, theirs.get().await?), (0, 0));
    Ok(())
}
