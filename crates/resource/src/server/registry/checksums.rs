//! Checksums of resources of all kinds, which the leader compares in the background (M14).

use std::io::{self, Write};

use atomix_protocol::ResourceId;
use atomix_protocol::comparison::{Checksum, Page};
use crc32c::Crc32cWriter;

use super::state::{Slot, State};
use super::stopped::guarded;
use crate::state::resource::is_user_defined;

/// Maximum number of resources of a page. The server's loop clones a pointer for each.
const PAGE_RESOURCES: usize = 4_096;
/// Bytes of states after which a page ends, so that the thread is soon free for other work.
const PAGE_BYTES: u64 = 16 << 20;

impl State {
    /// Returns the work that computes the page from `first` on. Later commands do not change its result.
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
                // A state that can't be written is reported when a snapshot is due.
                let state = guarded(|| crc(&slot)).ok().and_then(Result::ok).unwrap_or(0);
                // A resource that has stopped at only some servers differs too.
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

/// The form in a snapshot depends only on the content, not on the order of its changes (M4).
fn crc(slot: &Slot) -> io::Result<u32> {
    let mut out = Crc32cWriter::new(io::sink());
    write!(out, "{} {} ", slot.kind, slot.path)?;
    slot.machine.write(&mut out)?;
    Ok(out.crc32c())
}
