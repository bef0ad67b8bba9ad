//! Runs two versions of an application's resources side by side, as a rolling upgrade does, and checks that
//! they behave the same.
//!
//! The code calls each version a *release*.

use std::collections::BTreeSet;

use atomix_protocol::session::SessionEntry;
use atomix_protocol::stop::revision_of;
use atomix_protocol::{Entry, SessionId};
use atomix_resource::Registry;
use atomix_session::table::{Effect, Table};
use atomix_session::{KindLevel, Levels, QueryContext, StateMachine};
use bytes::Bytes;

use super::{Loopback, World, empty_table, snapshot_of};

/// Checks that servers with the old and new versions of your resources can run side by side during a rolling
/// upgrade.
///
/// While `scenario` runs, one server of each version applies every log entry. Both servers are limited to the
/// old version's operations and code revisions, as they would be until the upgrade is finished. This function
/// checks two things:
///
/// - Both servers produce the same responses, events and timers.
/// - After each entry, each server can read the other's snapshot, and gets the same state from it as it built
///   itself.
///
/// Returns the upgraded cluster and the result of `scenario`. That cluster runs only the new version, with
/// the new operations and code revisions enabled. Existing sessions and handles remain valid. See
/// `docs/guide/writing-a-resource.md` for an example.
///
/// Keep your old code available as a copy of its module or as a renamed Cargo dependency. You should test
/// against every older version, which catches accidental changes to old code paths.
///
/// # Panics
/// Panics if the two versions behave differently. The message identifies the operation and says how to fix
/// the problem.
///
/// Also panics if `scenario` doesn't call every operation of the old version's custom resource types, because
/// a change to an operation that isn't called would go unnoticed.
#[track_caller]
pub fn check_upgrade<T>(
    old: Registry,
    new: Registry,
    scenario: impl FnOnce(&Loopback) -> T,
) -> (Loopback, T) {
    let agreed = all_levels(&old);
    let offered = all_levels(&new);
    for (name, level) in agreed.iter() {
        let later = offered.of(name);
        assert!(
            level <= later,
            "the old release supports `{name}` up to level {level}, but the new one only up to {later}; \
             keep all resource types and operations, and never lower a revision"
        );
    }
    let unused = old.describe_own_operations().into_iter().collect();
    let loopback = Loopback::new(old.clone());
    {
        let mut world = loopback.world.lock();
        world.table = world.table.clone().with_levels(agreed);
        let table = world.table.clone();
        world.beside = Some(NewServer { table, registry: new, old, unused, difference: None });
    }
    let result = scenario(&loopback);

    let new = loopback.world.lock().beside.take().expect("only this function takes the new server");
    if let Some(difference) = new.difference {
        panic!("{difference}");
    }
    if let Some(operation) = new.unused.first() {
        panic!("the scenario never calls {operation}, so a change to that operation would go unnoticed");
    }
    {
        let mut world = loopback.world.lock();
        world.table = new.table.with_levels(offered);
        world.machine = Box::new(new.registry);
    }
    (loopback, result)
}

/// Returns the levels that a cluster would enable if all of its servers ran `registry`.
fn all_levels(registry: &Registry) -> Levels {
    registry.kinds().into_iter().chain(registry.further_levels()).collect()
}

/// The server that runs the new release. The [`World`] acts as the old release's server, and is the one that
/// responds to clients.
pub(super) struct NewServer {
    table: Table,
    registry: Registry,
    /// The old release's registry, without any resources. It is cloned to restore the new server's snapshots.
    old: Registry,
    /// The old release's operations that the scenario hasn't called yet.
    unused: BTreeSet<String>,
    /// The first difference that was found. It is reported after the scenario, because an immediate panic
    /// could happen in a handle's destructor or inside an async runtime.
    difference: Option<String>,
}

impl World {
    /// Applies an entry on the new server, and compares the result with the old server's. The old server must
    /// have just applied the same entry, which produced `effects`.
    pub(super) fn apply_beside(&mut self, entry: &Entry, request: &SessionEntry, effects: &[Effect]) {
        let Some(new) = self.beside.as_mut().filter(|new| new.difference.is_none()) else { return };
        let has_timer = new.table.next_deadline().is_some_and(|deadline| deadline <= entry.time);
        let cause = match request {
            SessionEntry::Command(header, body) => new.registry.describe_request(header.session, body),
            SessionEntry::Close(_) | SessionEntry::Expire(_) => Some("the end of a session".into()),
            _ if has_timer => Some("a timer".into()),
            _ if new.table.is_cleaning() => Some("the end of a session".into()),
            _ => None,
        };
        let cause = cause.unwrap_or_else(|| format!("entry {}", entry.id.index));
        new.unused.remove(&cause);
        let new_effects = new.table.apply(entry, &mut new.registry);
        let outcome = if replies(effects).ne(replies(&new_effects)) {
            Err(new.unguarded("the reply differs"))
        } else if self.table.digest() != new.table.digest() {
            Err(new.unguarded("events or timers differ"))
        } else {
            new.exchange_snapshots(&snapshot_of(&self.table, &*self.machine))
        };
        new.difference = outcome.err().map(|what| format!("the releases differ at {cause}: {what}"));
    }

    /// Runs a query on the new server, and compares the response with the old server's `answer`.
    pub(super) fn query_beside(&mut self, session: SessionId, query: &Bytes, answer: &Bytes) {
        let Some(new) = self.beside.as_mut().filter(|new| new.difference.is_none()) else { return };
        // Skip queries that don't call a resource, such as those for sizes, because their responses may
        // differ.
        let Some(cause) = new.registry.describe_request(session, query) else { return };
        new.unused.remove(&cause);
        let (index, time) = (new.table.applied_number().to_application(), new.table.applied().1);
        let cx = QueryContext { index, time, session, levels: new.table.levels() };
        if new.registry.query(&cx, query) != *answer {
            let what = new.unguarded("the answer differs");
            new.difference = Some(format!("the releases differ at {cause}: {what}"));
        }
    }
}

impl NewServer {
    /// Checks that each release can restore the other's snapshot, and gets the same state as it built itself.
    fn exchange_snapshots(&self, of_old: &Bytes) -> Result<(), String> {
        let of_new = snapshot_of(&self.table, &self.registry);
        let (upgraded, written) = read_and_write(&self.registry, of_old).map_err(|error| {
            format!(
                "the new release can't read the old one's snapshot ({error}). Give each new field \
                 `#[serde(default)]`, and keep all old fields"
            )
        })?;
        if written != of_new {
            let place = upgraded.describe_difference(&self.registry).unwrap_or_else(|| "the state".into());
            return Err(self.unguarded(&format!("{place} differs")));
        }
        let (_, written) = read_and_write(&self.old, &of_new).map_err(|error| {
            format!(
                "the old release can't read the new one's snapshot ({error}). Raise `revision`, so that the \
                 old release may ignore new fields. Keep the form of all old fields"
            )
        })?;
        if written != *of_old {
            return Err(
                "when the old release reads the new one's snapshot, it gets a different state than it built \
                 itself. Keep the names and types of all old fields"
                    .into(),
            );
        }
        Ok(())
    }

    /// Returns a message that reports the difference `what` and explains how to guard it with a code
    /// revision.
    fn unguarded(&self, what: &str) -> String {
        let agreed = self.table.levels();
        let of_kind = |kind: KindLevel| Some(agreed.of(&revision_of(&kind.kind))).filter(|level| *level > 0);
        let revisions: BTreeSet<u16> = self.old.kinds().into_iter().filter_map(of_kind).collect();
        let next = match revisions.first() {
            Some(revision) if revisions.len() == 1 => (revision + 1).to_string(),
            _ => "N".into(),
        };
        format!(
            "{what}. Set `revision = {next}` in the new release, and put the change behind \
             `if cx.revision() >= {next}`. Until then, a new field must keep the value of its \
             `#[serde(default)]`"
        )
    }
}

fn replies(effects: &[Effect]) -> impl Iterator<Item = &Bytes> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Reply { body, .. } => Some(body),
        _ => None,
    })
}

/// Restores `snapshot` into a copy of `release`. Returns the restored registry and a new snapshot of it.
fn read_and_write(release: &Registry, snapshot: &Bytes) -> Result<(Registry, Bytes), String> {
    let mut registry = release.clone();
    let mut table = empty_table(&registry);
    table.restore(snapshot, &mut registry).map_err(|error| error.0)?;
    let written = snapshot_of(&table, &registry);
    Ok((registry, written))
}
