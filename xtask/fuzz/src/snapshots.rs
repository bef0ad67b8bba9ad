//! The fuzz target for snapshots of the session table and all resources.
//!
//! A snapshot consists of length-prefixed parts. If an input contains separators, it is treated as a list of
//! parts, and assembled into a snapshot with correct lengths.

use atomix::resource::Registry;
use atomix_protocol::{codec, limits, mark};
use atomix_session::RestoreError;
use atomix_session::table::{Limits, Table};
use bytes::{Buf, Bytes, BytesMut};

use crate::scenes::{SCENES, registry};

const SEPARATOR: &[u8] = b"\xfePART";
/// Beginnings of the outer parts: length of the name, name, and version.
const SESSIONS: &[u8] = b"\x08sessions\x02\x00";
const LEADERSHIPS: &[u8] = b"\x0bleaderships\x01\x00";
const CLIENTS: &[u8] = b"\x07clients\x01\x00";
const MACHINE: &[u8] = b"\x07machine\x01\x00\xff\xff\xff\xff\xff\xff\xff\xff";

pub(crate) fn run(input: &[u8]) -> bool {
    let Some((table, registry)) = crate::brief(read(&assemble(input))) else { return false };
    check_written(&table, &registry);
    true
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let snapshots =
        SCENES.iter().map(|scene| scene.snapshot.clone()).chain([crate::backups::released_state()]);
    snapshots.flat_map(|snapshot| [snapshot.to_vec(), take_apart(snapshot)]).collect()
}

pub(crate) fn read(snapshot: &Bytes) -> Result<(Table, Registry), RestoreError> {
    let window = limits::COMMANDS_IN_FLIGHT + limits::COMMANDS_RESERVED;
    let mut table = Table::new(Limits { sessions: limits::SESSIONS, window });
    let mut registry = registry();
    table.restore(snapshot, &mut registry)?;
    Ok((table, registry))
}

/// Checks that a state can be written, and that a server which reads it would write the same bytes.
pub(crate) fn check_written(table: &Table, registry: &Registry) {
    let write = |table: &Table, registry: &Registry| {
        let mut snapshot = Vec::new();
        table.snapshot(registry).write_to(&mut snapshot).expect("the state can be written");
        Bytes::from(snapshot)
    };
    let snapshot = write(table, registry);
    let (table, registry) = read(&snapshot).expect("a written state can be read");
    assert_eq!(write(&table, &registry), snapshot);
}

/// Returns the snapshot of an input. Its first two parts are sessions and leaderships. The next one may begin with
/// the name of the part of the clients. All others belong to the state machine.
pub(crate) fn assemble(input: &[u8]) -> Bytes {
    let parts = split(input);
    let [sessions, leaderships, of_machine @ ..] = &parts[..] else { return Bytes::copy_from_slice(input) };
    let mut snapshot = BytesMut::from(SESSIONS);
    codec::put_part(&mut snapshot, sessions);
    if !leaderships.is_empty() {
        snapshot.extend_from_slice(LEADERSHIPS);
        codec::put_part(&mut snapshot, leaderships);
    }
    let clients = of_machine.first().and_then(|part| part.strip_prefix(CLIENTS));
    if let Some(clients) = clients {
        snapshot.extend_from_slice(CLIENTS);
        codec::put_part(&mut snapshot, clients);
    }
    let of_machine = &of_machine[usize::from(clients.is_some())..];
    snapshot.extend_from_slice(MACHINE);
    let begin = snapshot.len();
    for part in of_machine {
        codec::put_part(&mut snapshot, part);
    }
    let length = (snapshot.len() - begin) as u64;
    snapshot.extend_from_slice(&length.to_le_bytes());
    snapshot.freeze()
}

/// The reverse of [`assemble`], for a valid snapshot.
pub(crate) fn take_apart(mut snapshot: Bytes) -> Vec<u8> {
    let mut parts = Vec::new();
    for beginning in [SESSIONS, LEADERSHIPS] {
        if snapshot.starts_with(beginning) || mark::is_in_snapshot(&snapshot) {
            snapshot.advance(beginning.len());
            parts.push(codec::take_part(&mut snapshot).expect("a valid snapshot"));
        } else {
            parts.push(Bytes::new());
        }
    }
    if snapshot.starts_with(CLIENTS) {
        snapshot.advance(CLIENTS.len());
        let clients = codec::take_part(&mut snapshot).expect("a valid snapshot");
        parts.push([CLIENTS, &clients[..]].concat().into());
    }
    snapshot.advance(MACHINE.len());
    snapshot.truncate(snapshot.len() - size_of::<u64>());
    while !snapshot.is_empty() {
        parts.push(codec::take_part(&mut snapshot).expect("a valid snapshot"));
    }
    parts.join(SEPARATOR)
}

fn split(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(end) =
        input.windows(SEPARATOR.len()).position(|bytes| bytes[0] == SEPARATOR[0] && bytes == SEPARATOR)
    {
        parts.push(&input[..end]);
        input = &input[end + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}
