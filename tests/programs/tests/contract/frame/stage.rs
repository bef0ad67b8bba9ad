//! The simulation in which a contract test runs. It has one server and one machine for all clients, and
//! collects the failures of the rows.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use std::{env, panic};

use atomix::{Address, Atomix, AtomixBuilder, Consistency};
use atomix_client::Backup;
use atomix_programs::{Scenario, run_once};
use atomix_protocol::envelope::Envelope;
use atomix_sim::{Process, Simulation, World};
use atomix_storage::MemoryStorage;
use tokio::time::sleep;

use super::call::IS_CAUGHT;
use super::{Input, PATIENCE, Row, Table, Trap, Trial};
use crate::contract::known_failures::KNOWN_FAILURES;
use crate::contract::tables;

const SERVER: &str = "server-1";
const PROGRAM: &str = "program";
/// Name and version of a part of snapshots. Its length follows.
const CLIENTS_PART: &[u8] = b"\x07clients\x01\x00";
/// Time for which [`Stage::cut_off`] separates the program from the server.
pub(crate) const OUTAGE: Duration = Duration::from_millis(2_500);

/// The result of a check. The error is the finding.
pub(crate) type Verdict<T = ()> = Result<T, String>;

thread_local! {
    /// The first finding of each row that has run.
    static VERDICTS: RefCell<BTreeMap<String, Verdict>> = const { RefCell::new(BTreeMap::new()) };
    /// The row that gets the blame for a panic of a background task.
    static RUNNING: RefCell<String> = const { RefCell::new(String::new()) };
}

/// What the program asks of the world.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    CutOff,
    End,
}

/// What a line works with.
#[derive(Clone)]
pub(crate) struct Stage {
    pub(crate) process: Process,
    /// The tables, with the rows that `ROWS` selects.
    pub(crate) tables: Vec<Rc<Table>>,
    paths: Rc<Cell<u64>>,
    request: Rc<Cell<Option<Request>>>,
}

impl Stage {
    /// Checks one row after the other. Each has a new client, whose session must last.
    pub(crate) async fn each_row(&self, check: impl AsyncFn(&mut Trial) -> Verdict) {
        for table in &self.tables {
            for row in &table.rows {
                RUNNING.set(row.name());
                let atomix = self.connect(|client| client).await;
                let verdict = async {
                    let mut trial = self.begin(table, row, &atomix).await?;
                    check(&mut trial).await?;
                    self.expect_session(&atomix)
                };
                self.record(&row.name(), verdict.await);
                // The next row finds a server without this one's data.
                for listed in atomix.keys("/rows").await.unwrap_or_default() {
                    let _ = atomix.delete_forced(&listed.path).await;
                }
                let _ = atomix.close().await;
            }
        }
    }

    /// Returns the tables in groups whose rows may run at the same time.
    pub(crate) fn groups(&self) -> Vec<Vec<Rc<Table>>> {
        let (alone, together): (Vec<_>, Vec<_>) =
            self.tables.iter().cloned().partition(|table| table.is_alone);
        let groups = [together].into_iter().chain(alone.into_iter().map(|table| vec![table]));
        groups.filter(|group| !group.is_empty()).collect()
    }

    pub(crate) async fn connect(&self, set: impl FnOnce(AtomixBuilder) -> AtomixBuilder) -> Atomix {
        set(self.process.client()).connect(self.process.servers()).await.expect("a client connects")
    }

    /// Begins a trial of a row, at a new path.
    pub(crate) async fn begin(&self, table: &Rc<Table>, row: &Row, atomix: &Atomix) -> Verdict<Trial> {
        let path = format!("/rows/{}", self.paths.replace(self.paths.get() + 1));
        Trial::begin(table.clone(), row.clone(), Input::new(atomix.clone(), path)).await
    }

    /// Demands that a client still has its first session.
    pub(crate) fn expect_session(&self, atomix: &Atomix) -> Verdict {
        atomix.session_end().map_or(Ok(()), |end| Err(format!("a client has lost its session: {end}")))
    }

    /// Returns the size of the server's replicated state, without the snapshot's part `clients`. That part has
    /// the times of entries, so it grows with time up to its bound, also without calls.
    pub(crate) async fn server_bytes(&self, atomix: &Atomix) -> u64 {
        let transport = self.process.transport();
        let server = Address::from(self.process.servers().remove(0));
        let session = atomix.session().await.expect("a session");
        let read = session.query(Envelope::Exists("/".into()).encode(), Consistency::Linearizable).await;
        let backup = Backup::begin(transport, &server, read.expect("an answer").index, PATIENCE).await;
        let mut backup = backup.expect("a snapshot");
        let mut snapshot = Vec::new();
        while let Some(bytes) = backup.next().await.expect("the snapshot's bytes") {
            snapshot.extend_from_slice(&bytes);
        }
        let head = snapshot.windows(CLIENTS_PART.len()).position(|bytes| bytes == CLIENTS_PART);
        let length = snapshot[head.expect("the part `clients`") + CLIENTS_PART.len()..].first_chunk();
        backup.meta.size - u64::from_le_bytes(*length.expect("the part's length"))
    }

    /// Begins an [`OUTAGE`]. For its first moment, requests still reach the server, and only the replies are
    /// lost.
    pub(crate) async fn cut_off(&self) {
        self.request.set(Some(Request::CutOff));
        sleep(Duration::from_millis(2)).await;
    }

    pub(crate) fn record(&self, row: &str, verdict: Verdict) {
        record(row, verdict);
    }
}

fn record(row: &str, verdict: Verdict) {
    VERDICTS.with_borrow_mut(|verdicts| {
        let first = verdicts.entry(row.into()).or_insert(Ok(()));
        if first.is_ok() {
            *first = verdict;
        }
    });
}

/// Runs a line in a simulation. Fails with all findings at once, unless they are the line's known failures.
///
/// At the small size of the tests, the line gets only a few rows of each table, unless `ROWS` names some.
#[track_caller]
pub(crate) fn run_line(line: &'static str, program: impl AsyncFn(&Stage) + Send + 'static) {
    run_line_on(line, few_rows, program);
}

/// As [`run_line`], for a costly line. At the small size, it gets every third of those few rows, from the one with
/// the index `first`. Lines differ in that index, so that together they run all of them.
#[track_caller]
pub(crate) fn run_costly_line(
    line: &'static str,
    first: usize,
    program: impl AsyncFn(&Stage) + Send + 'static,
) {
    let mut turns = (0..3).cycle();
    let choose = move |rows: Vec<Row>| {
        let mut rows = few_rows(rows);
        if env::var_os("ROWS").is_none() && test_sizes::per_seed(true, false) {
            rows.retain(|_| turns.next() == Some(first));
        }
        rows
    };
    run_line_on(line, choose, program);
}

fn few_rows(rows: Vec<Row>) -> Vec<Row> {
    if env::var_os("ROWS").is_some() { rows } else { test_sizes::cases(rows) }
}

/// As [`run_line`], for a line that chooses its rows of each table itself.
#[track_caller]
pub(crate) fn run_line_on(
    line: &'static str,
    mut choose: impl FnMut(Vec<Row>) -> Vec<Row> + Send,
    program: impl AsyncFn(&Stage) + Send + 'static,
) {
    let scenario: Scenario<'_> = Box::new(move |world: &mut World| {
        let tables = selected_tables(&mut choose);
        let usual_hook = panic::take_hook();
        panic::set_hook(Box::new(|panic| {
            if !IS_CAUGHT.get() && panic.payload_as_str() != Some(Trap::MESSAGE) {
                record(&RUNNING.with_borrow(String::clone), Err(format!("a task has {panic}")));
            }
        }));
        let has_ended = play(world, tables, program);
        panic::set_hook(usual_hook);
        let findings = findings(line);
        assert!(
            findings.is_empty(),
            "{} rows break the line; ROWS=NAME runs one:\n{}",
            findings.len(),
            findings.join("\n")
        );
        assert!(has_ended, "the line has not reached its end");
    });
    let simulation = Simulation::seeds(0..1).patience(Duration::from_secs(120));
    if test_sizes::has_chosen_seeds() {
        simulation.check(scenario);
    } else {
        run_once(simulation, scenario);
    }
}

/// Runs the program, and does what it requests. Returns `false` if it has panicked.
fn play(world: &mut World, tables: Vec<Rc<Table>>, program: impl AsyncFn(&Stage) + 'static) -> bool {
    world.coarse_timers();
    // No line needs a disk, and the simulated one would take most of the time.
    world.cluster_with(1, |replica| {
        replica
            .registry(tables::register)
            .storage(Box::new(MemoryStorage::new()))
            .snapshot_log_bytes(16 << 20)
    });
    let request = Rc::<Cell<Option<Request>>>::default();
    let has_ended = Rc::new(Cell::new(false));
    let shared = (request.clone(), has_ended.clone());
    world.processes([PROGRAM], async move |process| {
        let (request, has_ended) = shared.clone();
        let stage = Stage { process, tables: tables.clone(), paths: Rc::default(), request };
        match super::catch(program(&stage)).await {
            Ok(()) => has_ended.set(true),
            Err(message) => {
                record(&RUNNING.with_borrow(String::clone), Err(format!("the line panics: {message}")))
            }
        }
        stage.request.set(Some(Request::End));
        Ok(())
    });
    loop {
        world.run_until(Duration::from_secs(100_000), || request.get().is_some());
        if request.take() == Some(Request::End) {
            return has_ended.get();
        }
        let moment = Duration::from_millis(100);
        world.partition_one_way(&[SERVER], &[PROGRAM], OUTAGE);
        world.run_for(moment);
        world.partition_one_way(&[PROGRAM], &[SERVER], OUTAGE - moment);
    }
}

fn selected_tables(choose: &mut dyn FnMut(Vec<Row>) -> Vec<Row>) -> Vec<Rc<Table>> {
    let wanted = env::var("ROWS").unwrap_or_default();
    let mut tables = tables::all();
    for table in &mut tables {
        table.rows.retain(|row| wanted.split(',').any(|wanted| row.name().contains(wanted)));
    }
    tables.retain(|table| !table.rows.is_empty());
    assert!(!tables.is_empty(), "the name of no row contains {wanted:?}");
    for table in &mut tables {
        table.rows = choose(std::mem::take(&mut table.rows));
    }
    tables.into_iter().filter(|table| !table.rows.is_empty()).map(Rc::new).collect()
}

fn findings(line: &str) -> Vec<String> {
    let verdicts = VERDICTS.take().into_iter();
    let finding = |(row, verdict): (String, Verdict)| match (verdict, KNOWN_FAILURES.contains(&(line, &row)))
    {
        (Err(finding), false) => Some(format!("{row}: {finding}")),
        (Ok(()), true) => Some(format!("{row}: passes, so remove it from the known failures")),
        (Ok(()), false) | (Err(_), true) => None,
    };
    verdicts.filter_map(finding).collect()
}
