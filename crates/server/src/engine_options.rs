//! Validates a server's options, and converts them into options for the engine.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix_engine::{AutopilotOptions, Options};
use atomix_protocol::access::Limit;
use atomix_protocol::autopilot::{SEEDS, ZONE_BYTES};
use atomix_protocol::nameplate::parse_name;
use atomix_protocol::{BootNonce, ClusterId, EntryNumber, Incarnation, MemberKind, limits, oversize};
use atomix_transport::Transport;

use crate::buffers::Memory;
use crate::server::{descriptors_for_links, random_u64, random_u128};
use crate::{ServerError, ServerOptions};

/// The start of 2026, in Unix time.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The number for a date after 2060. A clock that is far ahead must leave room for IDs below 2^53.
const LATEST: u64 = 1 << 40;

/// Checks that the options specify exactly one way to find a cluster: seeds, a bootstrap list or a join list.
///
/// Also checks the length of each address, because other servers reject a member whose address is too long.
fn check_lists(options: &ServerOptions) -> Result<(), ServerError> {
    let refused = |problem: String| Err(ServerError::Settings(problem));
    let own = [Some(&options.address), options.client_address.as_ref()];
    let named =
        own.into_iter().flatten().chain(&options.bootstrap).chain(&options.join).chain(&options.seeds);
    if let Some(long) = named.into_iter().find(|address| address.is_too_long()) {
        let bytes = long.as_str().len();
        let max = limits::ADDRESS_BYTES;
        return refused(format!("an address is {bytes} bytes long, but the limit is {max}"));
    }
    if !options.seeds.is_empty() {
        return check_seeds(options).map_err(ServerError::Settings);
    }
    if options.has_ephemeral_disk {
        return refused(
            "a server with an ephemeral disk leaves the cluster whenever it stops, so it requires automatic \
             roles: start the server with seeds"
                .into(),
        );
    }
    if !options.join.is_empty() {
        if !options.bootstrap.is_empty() {
            return refused(
                "a server can either form a cluster or join one: set only one of the two server lists".into(),
            );
        }
        if options.join.iter().all(|address| *address == options.address) {
            return refused(
                "the list of servers to join contains only this server: add a member of the cluster".into(),
            );
        }
        if options.kind == MemberKind::Leaving {
            return refused(
                "a server can't join the cluster with the role `leaving`: choose voter, learner or reserve"
                    .into(),
            );
        }
        return Ok(());
    }
    if !options.bootstrap.contains(&options.address) {
        let address = &options.address;
        return refused(format!(
            "the list of servers that form the cluster doesn't include this server: add {address}"
        ));
    }
    if options.bootstrap.len() > limits::VOTERS {
        let listed = options.bootstrap.len();
        let max = limits::VOTERS;
        return refused(format!("the list has {listed} servers, but at most {max} can form a cluster"));
    }
    Ok(())
}

fn check_security(options: &ServerOptions) -> Result<(), ServerError> {
    if options.insecure && options.require_auth {
        let problem = "a server can't both be insecure and require authentication: remove one of the two";
        return Err(ServerError::Settings(problem.into()));
    }
    Ok(())
}

fn check_seeds(options: &ServerOptions) -> Result<(), String> {
    let ServerOptions { voters, replace_after, election_timeout: (_, longest), .. } = *options;
    if !options.bootstrap.is_empty() || !options.join.is_empty() {
        Err("a server with seeds forms or joins its cluster automatically: remove the other list of servers"
            .into())
    } else if options.kind != MemberKind::Voter {
        Err("the leader chooses the role of a server with seeds: don't set a member kind".into())
    } else if options.seeds.len() > SEEDS {
        Err(format!(
            "there are {} seeds: list at most {SEEDS}, or use one DNS name that resolves to all of them",
            options.seeds.len()
        ))
    } else if !(1..=limits::VOTERS).contains(&voters) {
        Err(format!(
            "a cluster can't have {voters} voters: choose a number from 1 to {} (3 or 5 is typical)",
            limits::VOTERS
        ))
    } else if options.zone.len() > ZONE_BYTES {
        Err(format!("the zone name is {} bytes long, but the maximum is {ZONE_BYTES}", options.zone.len()))
    } else if replace_after < longest {
        Err(format!(
            "voters would be replaced after only {replace_after:?}, so an ordinary election could trigger a \
             replacement: choose at least {longest:?}"
        ))
    } else {
        Ok(())
    }
}

impl ServerOptions {
    /// Validates the options in the same way as [`Server::start`](crate::Server::start), without starting a
    /// server.
    #[doc(hidden)]
    pub fn check(&self, transport: &dyn Transport) -> Result<(), ServerError> {
        engine_options(self, transport).map(drop)
    }
}

pub(crate) fn engine_options(
    options: &ServerOptions,
    transport: &dyn Transport,
) -> Result<Options, ServerError> {
    check_lists(options)?;
    check_security(options)?;
    let mut engine = Options::new(options.address.clone(), options.bootstrap.clone());
    engine.client_address = options.client_address.clone().unwrap_or_else(|| options.address.clone());
    engine.join.clone_from(&options.join);
    engine.autopilot = (!options.seeds.is_empty()).then(|| AutopilotOptions {
        voters: u8::try_from(options.voters).unwrap_or(u8::MAX),
        zone: options.zone.clone(),
        replace_after: options.replace_after,
        expects_cluster: options.expects_cluster,
        standbys: options.standbys,
        has_ephemeral_disk: options.has_ephemeral_disk,
        mixed_disks: options.mixed_disks,
        // Cap the timeout so that adding it to the current time can't overflow.
        hand_over_timeout: options.hand_over_timeout.min(Duration::from_hours(24)),
    });
    let name = options.cluster_name.as_deref().map(parse_name);
    engine.cluster_name = name.transpose().map_err(ServerError::Settings)?;
    engine.kind = options.kind;
    engine.priority = options.priority;
    engine.raft.heartbeat = options.heartbeat;
    engine.raft.election_timeout = options.election_timeout;
    engine.raft.promise = options.lease;
    engine.raft.log_memory_bytes = options.log_memory_bytes;
    engine.raft.log_tail_bytes = options.log_tail_bytes.unwrap_or(limits::LOG_TAIL_BYTES);
    engine.probe_interval = Some(crate::driver::PROBE_INTERVAL);
    engine.scrub = Some(crate::scrub::PACE);
    engine.releases_compactable = options.log_tail_bytes.is_some();
    let (shortest, longest) = options.session_timeouts;
    if longest < shortest {
        return Err(ServerError::Settings(format!(
            "the maximum session timeout is {longest:?}, which is below the minimum: choose at least {shortest:?}"
        )));
    }
    engine.session_timeouts = options.session_timeouts;
    engine.reader_session_timeout = options.reader_session_timeout;
    engine.command_bytes = limits::with_headroom(options.command_bytes);
    engine.reply_bytes =
        transport.frame_bytes().min(options.link_bytes).saturating_sub(oversize::HEADER_BYTES);
    engine.snapshot_log_bytes = options.snapshot_log_bytes;
    let (events, bytes) = options.outbox;
    // Optional events are those that a client is allowed to miss. A slow watcher can accumulate them up to
    // `ROOM_EVENTS` or `ROOM_BYTES`, plus the events from one more log entry. Add headroom, so that they
    // don't cause its session to expire.
    engine.outbox_events =
        events.max(limits::OPTIONAL_EVENTS).saturating_add(limits::ROOM_EVENTS - limits::OPTIONAL_EVENTS / 2);
    engine.outbox_bytes = bytes
        .max(limits::OPTIONAL_EVENTS_BYTES)
        .saturating_add(limits::ROOM_BYTES - limits::OPTIONAL_EVENTS_BYTES / 2);
    engine.limits = engine_limits(options.limits.clone(), options.links)?;
    engine.hold = options.hold_upgrades;
    if options.resource_timeout.is_zero() {
        return Err(ServerError::Settings(
            "the resource timeout is zero, so every call would be treated as hung: set a longer timeout"
                .into(),
        ));
    }
    engine.resource_timeout = options.resource_timeout;
    engine.compare_interval = Some(options.compare_interval).filter(|interval| !interval.is_zero());
    engine.superusers.clone_from(&options.superusers);
    let host = &*options.host;
    Memory::of(options).fit_engine(&mut engine);
    engine.fresh_incarnation = Incarnation(random_u128(host)?);
    engine.fresh_cluster = ClusterId(random_u128(host)?);
    engine.clock_number = host.wall_clock().and_then(clock_number).map(|number| (number, host.now()));
    engine.boot_nonce = BootNonce(random_u64(host)?);
    engine.seed = match options.seed {
        Some(seed) => seed,
        None => random_u64(host)?,
    };
    engine.raft.validate().map_err(|error| ServerError::Settings(error.to_string()))?;
    Ok(engine)
}

/// Returns the number from which a new cluster starts at `time`, which is the milliseconds since [`EPOCH`].
/// An earlier cluster hasn't reached that number unless it averaged 1,000 entries per second (L33).
fn clock_number(time: SystemTime) -> Option<EntryNumber> {
    let millis = time.duration_since(UNIX_EPOCH + EPOCH).ok()?.as_millis();
    Some(EntryNumber(u64::try_from(millis).map_or(LATEST, |millis| millis.min(LATEST))))
}

/// Validates the configured limits, and caps the connection limit at what `links` and the process's file
/// descriptors allow.
pub(crate) fn engine_limits(
    mut limits: BTreeMap<Limit, u64>,
    links: usize,
) -> Result<BTreeMap<Limit, u64>, ServerError> {
    if let Some((limit, _)) = limits.iter().find(|(_, max)| **max == 0) {
        return Err(ServerError::Settings(format!(
            "the limit `{limit}` is zero, which would reject everything: set a higher limit"
        )));
    }
    // The engine must reach its connection limit before the transport starts dropping connections. Unlike the
    // transport, the engine reserves some connections for other servers.
    let max = limits.entry(Limit::AllConnections).or_insert(Limit::AllConnections.default_value());
    *max = (*max).min(links.min(descriptors_for_links()) as u64);
    Ok(limits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn l33_no_clock_pushes_ids_past_53_bits() {
        let at = |seconds| clock_number(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!([at(0), at(EPOCH.as_secs() + 2)], [None, Some(EntryNumber(2_000))]);
        for year in [2061, 2100, 9999, 300_000_000] {
            assert_eq!(at((year - 1970) * 31_557_600), Some(EntryNumber(1 << 40)), "{year}");
        }
    }
}
