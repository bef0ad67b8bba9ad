//! The language of scenario scripts.
//!
//! A script consists of blocks separated by empty lines. Each block has commands, a `----` line, and the
//! expected output of the servers. Lines that start with `#` are comments. Servers are identified by number.
//! A *link* `A->B` carries the messages from server A to server B.
//!
//! | command | effect |
//! |---|---|
//! | `servers V [learners L] [SETTING=N …]` | creates the cluster; settings are limits of `Config` |
//! | `disk S term T vote V: T1 T2 …` | writes entries with these terms to the disk of S |
//! | `campaign S` | advances the time by an election timeout, which only S notices |
//! | `elect S V …` | S wins an election with the votes of V …; no other server learns of it |
//! | `tick S` | advances the time to the next deadline of S, which only S notices |
//! | `pass MS` | advances the time for all servers |
//! | `run MS` | advances the time, while links and disks work |
//! | `deliver A->B [N]` | delivers all messages of the link, or the first N |
//! | `deliver` | delivers all queued messages |
//! | `repeat A->B` | delivers the oldest message of the link and keeps a copy |
//! | `drop A->B` | drops all messages of the link |
//! | `cut A->B`, `isolate S`, `heal` | cuts a link or all links of a server, or repairs all links |
//! | `open A->B`, `close A->B` | opens or closes a link, and notifies A that it opened or B that it closed |
//! | `persist S` | completes the pending write of S, or of every running server if S is `all` |
//! | `settle` | delivers messages and completes writes until nothing is left |
//! | `propose S COMMAND`, `read S N` | send a command or a read |
//! | `crash S`, `restart S` | stops or starts S; an incomplete write is lost |
//! | `snapshot S` | makes S take a snapshot and compact its log |
//! | `change S CLAUSE, …`, `plan S CLAUSE, …` | requests a configuration change, or its plan |
//! | `join S from A` | starts a new server with the committed configuration of A |
//! | `logs`, `status`, `links`, `members` | print the state |
//! | `expect leader S`, `expect none`, `expect commit S I`, `expect agreed` | fail if the condition is false |
//!
//! The clauses of a change are `add KIND`, `make S KIND`, `prefer S by N`, `remove S` and `at INDEX`.
//! `add KIND like S` gives the new member the address of S, and `prefer` sets a priority. `at` bases the
//! change on the configuration at that index instead of the current one.

use std::time::Duration;

use atomix_protocol::change::{Change, Plan, Tolerance};
use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, HardState, Index, ServerId, Term};
use atomix_raft::{Input, Role};
use bytes::Bytes;

use super::members::number;
use super::{Cluster, Settings, members, render};

/// Runs a text and compares the results with the recorded ones.
///
/// # Errors
/// The first line that differs, the first violated expectation, or an invalid command.
pub(crate) fn run(text: &str) -> Result<(), String> {
    let happened = record(text)?;
    let lines = happened.lines().map(Some).chain(std::iter::repeat(None));
    for (number, (said, was)) in text.lines().map(Some).chain([None]).zip(lines).enumerate() {
        if said != was {
            return Err(format!("line {}: the text says {said:?}, but it was {was:?}", number + 1));
        }
    }
    Ok(())
}

/// Runs a text. Returns it with the new results.
///
/// # Errors
/// As [`run`], except for lines that differ.
pub(crate) fn record(text: &str) -> Result<String, String> {
    let mut cluster = None;
    let mut blocks = Vec::new();
    for block in text.trim_end().split("\n\n") {
        let commands: Vec<&str> = block.lines().take_while(|line| *line != "----").collect();
        let mut lines: Vec<String> = commands.iter().map(|line| (*line).to_owned()).collect();
        if commands.iter().any(|line| !line.starts_with('#')) {
            lines.push("----".to_owned());
            for command in commands.iter().filter(|line| !line.starts_with('#')) {
                match execute(&mut cluster, command) {
                    Ok(happened) => lines.extend(happened),
                    Err(error) => {
                        blocks.push(lines.join("\n"));
                        return Err(format!("{command}: {error}, after\n{}", last_lines(&blocks.join("\n"))));
                    }
                }
            }
        }
        blocks.push(lines.join("\n"));
    }
    Ok(blocks.join("\n\n") + "\n")
}

/// Returns the end of the text, which shows how the failure came about.
fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}

fn execute(cluster: &mut Option<Cluster>, command: &str) -> Result<Vec<String>, String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    if let ["servers", voters, rest @ ..] = words.as_slice() {
        *cluster = Some(Cluster::new(settings(number(voters)?, rest)?));
        return Ok(Vec::new());
    }
    let cluster = cluster.as_mut().ok_or("the text begins with `servers`")?;
    let printed = match words[..] {
        ["disk", ..] => disk(cluster, command)?,
        ["expect", ..] => expect(cluster, &words[1..])?,
        ["logs"] => cluster.up().into_iter().map(|id| log_of(cluster, id)).collect(),
        ["status"] => cluster.up().into_iter().map(|id| status_of(cluster, id)).collect(),
        ["links"] => links_of(cluster),
        ["members"] => cluster.up().into_iter().map(|id| members_of(cluster, id)).collect(),
        ["change", id, ..] => {
            let id = number(id)?;
            let change = clauses(cluster, id, command)?;
            answer(cluster.change(id, &change).map(|at| format!("changed at {at}")))
        }
        ["plan", id, ..] => {
            let id = number(id)?;
            plan_of(&cluster.plan(id, &clauses(cluster, id, command)?))
        }
        ["propose", id, text] => {
            answer(cluster.propose(number(id)?, text).map(|id| format!("proposed {id}")))
        }
        ["read", id, read] => {
            answer(cluster.read(number(id)?, number(read)?).map(|()| format!("read {read} asked")))
        }
        _ => {
            act(cluster, &words)?;
            Vec::new()
        }
    };
    let mut lines = cluster.take_log();
    lines.extend(printed);
    Ok(lines)
}

fn act(cluster: &mut Cluster, words: &[&str]) -> Result<(), String> {
    match *words {
        ["campaign", id] => cluster.campaign(number(id)?),
        ["elect", id, ref voters @ ..] => {
            let voters: Result<Vec<u64>, String> = voters.iter().map(|voter| number(voter)).collect();
            cluster.elect_by(number(id)?, &voters?);
        }
        ["tick", id] => cluster.tick_one(number(id)?),
        ["pass", millis] => cluster.tick(Duration::from_millis(number(millis)?)),
        ["run", millis] => cluster.run(number(millis)?),
        ["deliver"] => {
            cluster.busy_links().into_iter().for_each(|(from, to, _)| cluster.deliver_link(from, to))
        }
        [verb, link, ref rest @ ..] if link.contains("->") => {
            let (from, to) = ends(link)?;
            match (verb, rest) {
                ("deliver", []) => cluster.deliver_link(from, to),
                ("deliver", [count]) => (0..number(count)?).for_each(|_| cluster.deliver(from, to, 0, false)),
                ("repeat", []) => cluster.deliver(from, to, 0, true),
                ("drop", []) => cluster.drop_link(from, to),
                ("cut", []) => cluster.cut(from, to),
                ("open", []) => cluster.input(from, Input::LinkOpened { to: ServerId(to) }),
                ("close", []) => cluster.close(from, to),
                _ => return Err("there is no such command".into()),
            }
        }
        ["join", id, "from", other] => cluster.join(number(id)?, number(other)?),
        ["isolate", id] => cluster.isolate(number(id)?),
        ["heal"] => cluster.heal(),
        ["persist", "all"] => cluster.up().into_iter().for_each(|id| cluster.persist(id)),
        ["persist", id] => cluster.persist(number(id)?),
        ["settle"] => cluster.settle(),
        ["crash", id] => cluster.crash(number(id)?, 0),
        ["restart", id] => cluster.restart(number(id)?),
        ["snapshot", id] => cluster.snapshot(number(id)?),
        _ => return Err("there is no such command".into()),
    }
    Ok(())
}

fn expect(cluster: &Cluster, words: &[&str]) -> Result<Vec<String>, String> {
    let holds = match *words {
        ["leader", id] => cluster.leader() == Some(number(id)?),
        ["none"] => cluster.leader().is_none(),
        ["commit", id, index] => cluster.raft(number(id)?).commit_index() == Index(number(index)?),
        ["agreed"] => cluster.agreed().is_some(),
        _ => return Err("there is no such expectation".into()),
    };
    if holds { Ok(Vec::new()) } else { Err("it is not so".into()) }
}

fn settings(voters: u64, words: &[&str]) -> Result<Settings, String> {
    let mut settings = Settings { voters, ..Settings::default() };
    let mut rest = words;
    if let ["learners", learners, after @ ..] = rest {
        settings.learners = number(learners)?;
        rest = after;
    }
    for word in rest {
        let (name, value) = word.split_once('=').ok_or("a setting is NAME=NUMBER")?;
        let value: u64 = number(value)?;
        let config = &mut settings.config;
        match name {
            "append_bytes" => config.append_bytes = value,
            "appends_in_flight" => config.appends_in_flight = value as usize,
            "append_bytes_in_flight" => config.append_bytes_in_flight = value,
            "snapshot_chunk_bytes" => config.snapshot_chunk_bytes = value as usize,
            "snapshot_bytes_in_flight" => config.snapshot_bytes_in_flight = value,
            "log_memory_bytes" => config.log_memory_bytes = value,
            "log_tail_bytes" => config.log_tail_bytes = value,
            _ => return Err(format!("there is no setting {name}")),
        }
    }
    Ok(settings)
}

/// Parses `disk S term T vote V: T1 T2 …`. The vote can be `none`.
fn disk(cluster: &mut Cluster, command: &str) -> Result<Vec<String>, String> {
    let (head, terms) = command.split_once(':').ok_or("the terms follow a colon")?;
    let head: Vec<&str> = head.split_whitespace().collect();
    let ["disk", id, "term", term, "vote", vote] = head[..] else {
        return Err("disk S term T vote V: …".into());
    };
    let voted_for = if vote == "none" { None } else { Some(ServerId(number(vote)?)) };
    let hard_state = HardState { term: Term(number(term)?), voted_for };
    let terms: Result<Vec<u64>, String> = terms.split_whitespace().map(number).collect();
    cluster.prepare(number(id)?, hard_state, entries(&terms?));
    Ok(Vec::new())
}

/// Log entries with these terms. Their content depends on the id.
pub(crate) fn entries(terms: &[u64]) -> Vec<Entry> {
    let entry = |(at, term): (usize, &u64)| {
        let id = EntryId::new(Term(*term), Index(at as u64 + 1));
        Entry { id, time: ClusterTime(0), kind: EntryKind::Session, payload: Bytes::from(id.to_string()) }
    };
    terms.iter().enumerate().map(entry).collect()
}

fn log_of(cluster: &Cluster, id: u64) -> String {
    let raft = cluster.raft(id);
    let known = (0..=raft.last().index.0).map(Index).filter(|index| index.0 > 0);
    let terms = known.filter_map(|index| raft.entry_term(index).map(|term| term.to_string()));
    format!("{id}: {}", terms.collect::<Vec<_>>().join(" "))
}

fn status_of(cluster: &Cluster, id: u64) -> String {
    let raft = cluster.raft(id);
    let leader = raft.leader().filter(|_| raft.role() == Role::Follower);
    let leader = leader.map_or_else(String::new, |leader| format!(" of {leader}"));
    format!(
        "{id}: {}{leader}, term {}, last {}, durable {}, commit {}, applied {}, snapshot {}",
        raft.role().as_str(),
        raft.term(),
        raft.last(),
        raft.durable_index(),
        raft.commit_index(),
        raft.applied_index(),
        raft.snapshot_index()
    )
}

/// Parses the part of a command after its name and server.
fn clauses(cluster: &Cluster, id: u64, command: &str) -> Result<Change, String> {
    let text = command.splitn(3, ' ').nth(2).unwrap_or_default();
    members::parse(cluster.raft(id), text)
}

fn plan_of(plan: &Plan) -> Vec<String> {
    let line = |when: &str, tolerance: &Tolerance| {
        let Tolerance { voters, quorum, failures, answering } = tolerance;
        format!("{when}: {voters} voters, {quorum} needed, {failures} may fail, {answering} answer")
    };
    let mut lines =
        vec![format!("plan {}", members::describe(&plan.configuration)), line("before", &plan.before)];
    lines.extend(plan.during.iter().map(|during| line("during", during)));
    lines.push(line("after", &plan.after));
    lines.extend(plan.refused.iter().map(|refused| format!("refused: {refused}")));
    lines
}

fn members_of(cluster: &Cluster, id: u64) -> String {
    let raft = cluster.raft(id);
    let used = raft.configuration();
    let committed = raft.committed_configuration();
    format!("{id}: in use {}; committed {}", members::describe(used), committed.index)
}

fn links_of(cluster: &Cluster) -> Vec<String> {
    let links = cluster.busy_links().into_iter();
    let messages = links.flat_map(|(from, to, _)| {
        let queue = cluster.queued(from, to);
        queue.into_iter().map(move |message| format!("{from} -> {to} {}", render::message(&message)))
    });
    messages.collect()
}

fn answer(outcome: Result<String, impl std::fmt::Display>) -> Vec<String> {
    vec![outcome.unwrap_or_else(|refused| format!("refused: {refused}"))]
}

fn ends(link: &str) -> Result<(u64, u64), String> {
    let (from, to) = link.split_once("->").ok_or("a link is A->B")?;
    Ok((number(from)?, number(to)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_text_runs_and_a_changed_one_does_not() {
        let recorded = record("# A remark.\n\nservers 1\npass 1\nsettle\n\nexpect leader 1\n").unwrap();
        assert_eq!(run(&recorded), Ok(()));
        assert!(recorded.contains("1 is leader in term 1"), "{recorded}");
        assert!(run(&recorded.replace("in term 1", "in term 2")).unwrap_err().contains("the text says"));
        assert!(run(&recorded.replace("expect leader 1", "expect none")).unwrap_err().contains("not so"));
        assert!(run("servers 1\nfly 1\n").unwrap_err().contains("no such command"));
    }
}
