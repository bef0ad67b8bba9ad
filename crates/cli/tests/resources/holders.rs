//! Tests how operators find clients, holders and waiters with `atomix session`, `atomix holders` and each
//! resource's `status` command.

use std::time::{Duration, Instant};

use atomix::Atomix;
use atomix_cli::cluster::until;
use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::process::Process;
use crate::support::run::WAIT;
use crate::support::servers::{cluster, served};
use crate::support::shell::Shell;

/// Starts a command whose job runs until the test ends.
async fn holding(shell: &Shell, line: &str) -> Process {
    let mut process = shell.start(&format!("{line} --session-timeout 1m -- cat"));
    process.type_in("begun\n").await;
    assert_eq!(process.line().await, "begun");
    process
}

/// Returns path, role, detail and process id of each participant.
fn rows(participants: &Value) -> Value {
    let row = |it: &Value| json!([it["path"], it["role"], it["detail"], it["client"]["reported"]["pid"]]);
    participants.as_array().expect("a list").iter().map(row).collect()
}

#[tokio::test]
async fn the_holder_of_a_lock_is_named_wherever_an_operator_looks() {
    let (cluster, mut shell) = served().await;
    shell.write("token", shell.out("permit token add billing").await);
    let holder = holding(&shell, "lock run /jobs/nightly --token-file token --label nightly").await;
    let named = "of billing at 127.0.0.1 (reports program atomix, host ";
    shell.run("lock run /jobs/nightly --no-wait -- true").await.check(1, &["held by another", named]);
    // This client stays anonymous, because its own report proves no name.
    shell.export("ATOMIX_LABEL", "billing\n\x1b[2J");
    let mut waiter = shell.start("lock run /jobs/nightly --session-timeout 1m -- true");
    waiter.says(&format!("pid {}, label nightly) holds the lock (for ", holder.pid())).await;

    let text = shell.out("lock status /jobs/nightly --long").await;
    let [summary, "", _, first, second] = Vec::from_iter(text.lines())[..] else { panic!("{text}") };
    assert_eq!(shell.out("lock status /jobs/nightly").await, format!("{summary}\n"));
    assert!(summary.starts_with("held by session ") && summary.ends_with(", 1 waiting"), "{text}");
    assert!(first.contains(" holds the lock ") && first.contains(" billing    127.0.0.1 "), "{text}");
    assert!(second.contains(" anonymous ") && second.ends_with(r#"label "billing\n\u{1b}[2J""#), "{text}");

    let status = shell.json("lock status /jobs/nightly --json").await;
    let [held, awaited] = [0, 1].map(|place| &status["participants"][place]);
    assert_eq!(
        (&held["session"], &held["token"]),
        (&status["holder"]["session"], &status["holder"]["token"])
    );
    assert_eq!((&held["client"]["name"], &awaited["client"]["name"]), (&json!("billing"), &Value::Null));

    let sessions = shell.json("session list --json --sort client").await;
    let pids = [0, 1].map(|place| sessions[place]["client"]["reported"]["pid"].clone());
    assert_eq!(pids, [waiter.pid(), holder.pid()], "{sessions}");
    assert_eq!(shell.out("session list --sort rate --limit 1").await.lines().count(), 2);
    let shown = shell.json(&format!("session show {} --json", held["session"])).await;
    assert_eq!(rows(&shown["participants"]), json!([["/jobs/nightly", "holder", "the lock", holder.pid()]]));
    assert_eq!(shown["client"]["reported"]["version"], env!("CARGO_PKG_VERSION"));
    assert!(shell.out(&format!("session show {}", awaited["session"])).await.contains("waits for the lock"));
    shell.run("session show 99999").await.check(1, &["session 99999", "has ended"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn each_kind_of_resource_names_its_holders_and_waiters() {
    let (cluster, shell) = served().await;
    let reader = holding(&shell, "lock run /a/config --shared").await;
    let leader = holding(&shell, "election run /a/election").await;
    let permits = holding(&shell, "semaphore run /a/permits --permits 2 --take 2").await;
    let _elsewhere = holding(&shell, "lock run /a-b").await;
    let task = shell.out("tasks submit /a/tasks mail --long").await;
    let task = format!("task {}", task.split('\t').next().expect("an id"));
    let worker = shell.start("tasks run /a/tasks --session-timeout 1m -- sleep 60");
    let mut candidate = shell.start("election run /a/election --session-timeout 1m -- true");
    let mut next = shell.start("semaphore run /a/permits --permits 2 --session-timeout 1m -- true");
    let mut party = shell.start("barrier wait /a/barrier --parties 2");
    let mut late = shell.start("latch wait /a/latch --count 1");
    candidate.says("holds the leadership").await;
    next.says("holds 2 permits").await;
    party.says("waiting for the other parties at /a/barrier").await;
    late.says("waiting for the opening at /a/latch").await;

    let expected = json!([
        ["/a/barrier", "waiter", "the other parties", party.pid()],
        ["/a/config", "holder", "a share", reader.pid()],
        ["/a/election", "holder", "the leadership", leader.pid()],
        ["/a/election", "waiter", "the leadership", candidate.pid()],
        ["/a/latch", "waiter", "the opening", late.pid()],
        ["/a/permits", "holder", "2 permits", permits.pid()],
        ["/a/permits", "waiter", "1 permit", next.pid()],
        ["/a/tasks", "holder", task, worker.pid()],
    ]);
    let all = async || Some(shell.json("holders a/ --json").await).filter(|all| all[7].is_object());
    let all = until("the worker", WAIT, all).await.expect("all participants");
    assert_eq!(rows(&all), expected);
    assert!(all.as_array().expect("a list").iter().all(|it| it["duration_ms"].is_u64()), "{all}");
    for (line, words) in [
        ("barrier status /a/barrier --long", "waits for the other parties"),
        ("election status /a/election --long", "holds the leadership"),
        ("semaphore status /a/permits --long", "waits for 1 permit"),
        ("latch status /a/latch --long", "waits for the opening"),
        ("queue status /a/tasks --long", "holds task"),
        ("tasks status /a/tasks", "holds task"),
    ] {
        let text = shell.out(line).await;
        assert!(text.contains(words), "{line}: {text}");
    }
    assert_eq!(shell.out("latch status /a/latch --json").await, "{\"count\":1,\"left\":1,\"waiting\":1}\n");
    shell.run("holders /a//b").await.check(1, &["not a path"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn commands_that_wait_for_a_worker_a_watcher_or_a_release_name_it() {
    let (cluster, shell) = served().await;
    let first = holding(&shell, "lock run /job --label stopped").await;
    let mut follower = shell.start("topic follow /news --label follower");
    let mut watcher = shell.start("group watch /group --label watcher");
    let mut idle = shell.start("tasks run /mails --label worker --session-timeout 1m -- sleep 60");
    follower.says("following").await;
    watcher.says("watching").await;
    idle.says("waiting for a task at /mails").await;
    for process in [&first, &follower, &watcher] {
        process.signal(Signal::STOP);
    }
    let commands = [
        ("tasks submit /mails mail --outcome", "label worker) holds task "),
        ("topic publish /news hello --atomic", "label follower) has an unacknowledged event"),
        ("group join /group -- true", "label watcher) has an unacknowledged event"),
        ("delete /job --force", "label stopped) holds the lock (revoked)"),
    ];
    for (mut process, words) in commands.map(|(line, words)| (shell.start(line), words)) {
        process.says(words).await;
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn revoked_grants_and_ending_sessions_are_marked() {
    let (cluster, shell) = served().await;
    let mut holders = Vec::new();
    for _ in 0..3 {
        let holder = holding(&shell, "semaphore run /permits --permits 3").await;
        holder.signal(Signal::STOP);
        holders.push(holder);
    }
    let found = shell.json("holders --json").await;
    let [revoked, ended] = [0, 1].map(|place| &found[place]["session"]);
    shell.out(&format!("revoke /permits --session {revoked} --no-wait")).await;
    shell.out(&format!("session end {ended} --no-wait")).await;
    let found = shell.json("holders --json").await;
    assert_eq!([0, 1, 2].map(|place| found[place]["revoked"].clone()), [true, true, false], "{found}");
    let sessions = shell.json("session list --json").await;
    assert_eq!([0, 1, 2].map(|place| sessions[place]["ending"].clone()), [false, true, false], "{sessions}");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_client_learns_that_its_rights_hide_sessions_and_paths() {
    let (cluster, mut shell) = served().await;
    for name in ["operator", "billing"] {
        shell.write(name, shell.out(&format!("permit token add {name}")).await);
    }
    shell.export("ATOMIX_TOKEN_FILE", "operator");
    shell.out("permit add operator manage / --and billing own /billing").await;
    let _secret = holding(&shell, "lock run /secret --label hidden").await;
    let _own = holding(&shell, "lock run /billing/job --token-file billing").await;
    let all = shell.run("session list").await;
    assert_eq!((all.out.lines().count(), all.err.as_str()), (3, ""), "{all:?}");
    let hidden = shell.json("holders /secret --json").await[0]["session"].clone();

    shell.export("ATOMIX_TOKEN_FILE", "billing");
    let own = shell.run("session list").await;
    own.check(0, &["only the sessions that have this client's name"]);
    assert!(own.out.lines().count() == 2 && !own.out.contains("hidden"), "{own:?}");
    shell.run(&format!("session show {hidden}")).await.check(1, &["`manage` permission at /"]);
    shell.run("holders").await.check(1, &["read"]);
    assert_eq!(shell.out("holders /billing").await.lines().count(), 2);
    cluster.stop().await.expect("stopped");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long; it prints times with `--ignored --nocapture`"]
async fn lists_of_200_clients_with_10_000_locks() {
    let (cluster, all) = cluster(3).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &all);
    let mut clients = Vec::new();
    for client in 0..200 {
        let builder = Atomix::builder().label(format!("worker {client}"));
        let builder = builder.session_timeout(Duration::from_secs(60));
        let atomix = builder.connect(cluster.addresses()).await.expect("connected");
        let hold = async |lock| {
            let lock = atomix.lock(&format!("/jobs/{client}/{lock}")).await.expect("opened");
            lock.lock().await.expect("granted")
        };
        let guards = join_all((0..50).map(hold)).await;
        clients.push((atomix, guards));
    }
    let session = clients[7].0.session().await.expect("a session").id();
    for (line, lines) in [
        ("session list --sort rate", 201),
        (&format!("session show {session}"), 65),
        ("lock status /jobs/7/7 --long", 4),
        ("holders /jobs/7", 51),
        ("holders --sort duration --limit 10", 11),
        ("holders", 10_001),
    ] {
        let begin = Instant::now();
        assert_eq!(shell.out(line).await.lines().count(), lines, "{line}");
        println!("{:>5} ms  atomix {line}", begin.elapsed().as_millis());
    }
    cluster.stop().await.expect("stopped");
}
