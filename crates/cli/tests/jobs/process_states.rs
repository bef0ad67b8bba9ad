//! Tests that a job exits before the next lock holder starts, regardless of the state of its processes and
//! even if `/proc` is missing or misleading.

use std::fs;
use std::path::Path;

use atomix_cli::cluster::until;
use rustix::process::{Pid, Resource, Rlimit, Signal, prlimit};
use tokio::process::Command;

use crate::support::cases::overlap;
use crate::support::jobs::lock_run;
use crate::support::namespace;
use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, command, executable, program, run};
use crate::support::servers::cluster;
use crate::support::shell::Shell;

/// A program that locks the file `held`, and takes the state that its argument names. The kernel frees that
/// lock when the last of its processes has ended. Each process ends after two minutes at the latest.
const PROGRAM: &str = r#"
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <time.h>
#include <unistd.h>
static void *rest(void *unused) { sleep(120); _exit(0); }
int main(int count, char **arguments) {
    const char *state = arguments[1];
    time_t end = time(0) + 120;
    pthread_t thread;
    flock(open("held", O_CREAT | O_RDWR, 0600), LOCK_EX);
    signal(SIGTERM, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    if (!strcmp(state, "name")) prctl(PR_SET_NAME, "a) Z 1\n(\xd1");
    if (fork()) rest(0);
    pid_t group = getpgrp();
    setsid();
    if (!strcmp(state, "stopped")) kill(-group, SIGSTOP);
    puts("begun");
    fflush(stdout);
    close(1);
    close(2);
    if (!strcmp(state, "zombie")) { pthread_create(&thread, 0, rest, 0); pthread_exit(0); }
    if (!strcmp(state, "traced") && !fork()) { ptrace(PTRACE_TRACEME, 0, 0, 0); raise(SIGUSR1); }
    if (!strcmp(state, "deep")) for (int level = 0; level < 40 && !fork(); level++) setsid();
    if (!strcmp(state, "hopping")) while (time(0) < end) { if (fork() > 0) _exit(0); setsid(); }
    rest(0);
}
"#;
const STATES: [&str; 6] = ["name", "stopped", "zombie", "traced", "deep", "hopping"];

/// Returns a directory with the compiled program `job`.
fn with_program() -> Shell {
    let shell = Shell::new();
    shell.write("job.c", PROGRAM);
    let compiled = std::process::Command::new("cc")
        .args(["-pthread", "-o", "job", "job.c"])
        .current_dir(shell.path(""))
        .status();
    assert!(compiled.expect("a C compiler").success());
    shell
}

async fn begin(shell: &Shell, mut holder: Command) -> Process {
    holder.current_dir(shell.path(""));
    let mut holder = spawn(holder);
    assert_eq!(holder.line().await, "begun");
    assert!(is_held(shell));
    holder
}

fn is_held(shell: &Shell) -> bool {
    fs::File::open(shell.path("held")).expect("the job's file").try_lock().is_err()
}

/// Takes the lock, and checks as its holder that no process of the job is left.
async fn next_holder_is_alone(shell: &Shell, all: &str, lock: &str, what: &str) {
    let held = shell.path("held");
    let ended =
        run(&lock_run(all, lock, &[], &["flock", "--nonblock", held.to_str().expect("a name"), "true"]))
            .await;
    assert_eq!(ended.code, Some(0), "{what}: the job runs beside the next holder: {ended:?}");
}

fn holding<'a>(all: &'a str, lock: &'a str, state: &'a str) -> Vec<&'a str> {
    lock_run(all, lock, &["--session-timeout", "5s", "--grace", "1s"], &["./job", state])
}

fn supervisor_of(holder: &Process) -> Pid {
    let threads = fs::read_dir(format!("/proc/{}/task", holder.pid())).expect("the holder runs");
    let children = threads.flatten().map(|thread| fs::read_to_string(thread.path().join("children")));
    let found: String = children.flatten().collect();
    Pid::from_raw(found.trim().parse().expect("one child")).expect("an id")
}

#[tokio::test]
async fn a_job_in_any_state_ends_with_its_killed_holder() {
    let ((cluster, all), compiled) = (cluster(1).await, with_program());
    overlap(3, STATES, async |state| {
        let shell = Shell::new();
        fs::hard_link(compiled.path("job"), shell.path("job")).expect("a link");
        let lock = format!("/{state}");
        let holder = begin(&shell, command(&holding(&all, &lock, state))).await;
        holder.signal(Signal::KILL);
        next_holder_is_alone(&shell, &all, &lock, state).await;
    })
    .await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_job_that_has_stopped_its_supervisor_ends_although_the_holder_is_stopped_too() {
    let ((cluster, all), shell) = (cluster(1).await, with_program());
    let holder = begin(&shell, command(&holding(&all, "/l", "stopped"))).await;
    holder.signal(Signal::STOP);
    next_holder_is_alone(&shell, &all, "/l", "stopped").await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_job_ends_without_proc() {
    let ((cluster, all), shell) = (cluster(1).await, with_program());
    for (state, end) in
        [("deep", "holder"), ("hopping", "holder"), ("traced", "supervisor"), ("zombie", "lock")]
    {
        let holder =
            begin(&shell, namespace::after("mount -t tmpfs none /proc", &holding(&all, "/l", state))).await;
        match end {
            "holder" => holder.signal(Signal::KILL),
            "supervisor" => {
                rustix::process::kill_process(supervisor_of(&holder), Signal::KILL).expect("a signal")
            }
            _ => run(&["delete", "/l", "--force", "--cluster", &all]).await.check(0, &[]),
        }
        next_holder_is_alone(&shell, &all, "/l", state).await;
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_job_ends_with_the_proc_of_another_namespace() {
    let ((cluster, all), shell) = (cluster(1).await, with_program());
    // The first process of the namespace stays, because its end would kill all others.
    let mut holder =
        program(Path::new("unshare"), &["-rpf", "--kill-child", "sh", "-c", "\"$0\" \"$@\"; echo $?; cat"]);
    holder.arg(executable()).args(holding(&all, "/l", "deep"));
    let mut holder = begin(&shell, holder).await;
    run(&["delete", "/l", "--force", "--cluster", &all]).await.check(0, &[]);
    next_holder_is_alone(&shell, &all, "/l", "another namespace").await;
    assert_eq!(holder.line().await, "5");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_job_ends_although_no_file_can_be_opened() {
    let ((cluster, all), shell) = (cluster(1).await, with_program());
    // Without `/proc`, the supervisor kills one generation at a time, which takes seconds on a busy machine.
    let times = ["--session-timeout", "12s", "--grace", "1s"];
    let holder = begin(&shell, command(&lock_run(&all, "/l", &times, &["./job", "deep"]))).await;
    let none = Rlimit { current: Some(0), maximum: Some(0) };
    prlimit(Some(supervisor_of(&holder)), Resource::Nofile, none).expect("a limit");
    holder.signal(Signal::KILL);
    next_holder_is_alone(&shell, &all, "/l", "no descriptor").await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn each_kind_of_holder_takes_its_job_with_it() {
    let ((cluster, all), shell) = (cluster(1).await, with_program());
    run(&["tasks", "submit", "/t", "one", "--cluster", &all]).await.check(0, &[]);
    for kind in ["election run /e", "semaphore run /s --permits 1", "group join /g", "tasks run /t"] {
        let line = format!("{kind} --cluster {all} -- ./job name");
        let holder = begin(&shell, command(&Vec::from_iter(line.split(' ')))).await;
        holder.signal(Signal::KILL);
        until(kind, WAIT, async || (!is_held(&shell)).then_some(())).await.expect("the job ends");
    }
    cluster.stop().await.expect("stopped");
}
