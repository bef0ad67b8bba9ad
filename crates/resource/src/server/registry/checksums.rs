//! Computes checksums for resources of all types, which the leader compares in the background (M14).

use std::io::{self, Write};

use atomix_protocol::ResourceId;
use atomix_protocol::comparison::{Checksum, Page};
use crc32c::Crc32cWriter;

use super::state::{Slot, State};
use super::stopped::guarded;
use crate::state::resource::is_user_defined;

/// The maximum number of resources in a page. The server's main loop has to clone a pointer to each one.
const PAGE_RESOURCES: usize = 4_096;
/// A page ends once the states in it add up to this many bytes, so that one page doesn't occupy the worker
/// thread for long.
const PAGE_BYTES: u64 = 16 << 20;

impl State {
    /// Returns a job that computes one page of checksums, starting at the resource `first`. The job has its
    /// own copy of the states, so later commands don't affect its result.
    pub(super) fn checksums(&self, first: ResourceId) -> impl FnOnce() -> Page + Send + use<> {
        let mut rest = self.resources.range(first..).peekable();
        let mut copies = Vec::new();
        let mut bytes = 0;
        while copies.len() < PAGE_RESOURCES
            && bytes < PAGE_BYTES
            && let Some((resource, slot)) = rest.next()
        {
            bytes += slot.size.bytes;
            copies.push((*resource, slot.clone(), self.stopped.contains_key(resource)));
        }
        let has_more = rest.peek().is_some();
        move || {
            let checksum = |(resource, slot, is_stopped): (ResourceId, Slot, bool)| {
                // Ignore encoding failures here. The next snapshot reports them.
                let state = guarded(|| crc(&slot)).ok().and_then(Result::ok).unwrap_or(0);
                // Include the stopped flag, so that a resource that stopped on only some servers shows up as
                // different.
                Checksum {
                    resource,
                    value: state ^ u32::from(is_stopped),
                    is_own: is_user_defined(slot.kind),
                }
            };
            Page { checksums: copies.into_iter().map(checksum).collect(), has_more }
        }
    }
}

/// Hashes a resource's snapshot encoding, which depends only on its contents and not on the order in which it
/// was changed (M4).
fn crc(slot: &Slot) -> io::Result<u32> {
    let mut out = Crc32cWriter::new(io::sink());
    write!(out, "{} {} ", slot.kind, slot.path)?;
    slot.machine.write(&mut out)?;
    Ok(out.crc32c())
}
