//! Where a request came from. Only the address of the connection is verified.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use atomix::overview::{Introduction, TEXT_BYTES};
use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;

/// The sender of a request, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Source {
    peer: Option<IpAddr>,
    forwarded_for: Option<IpAddr>,
    process: Option<Arc<Process>>,
}

/// The contents of an `Atomix-Process` header, such as `program=job.py&host=web-1&pid=4242`.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Process {
    program: String,
    host: String,
    pid: u32,
}

impl Process {
    /// Returns `None` if the header has no valid `pid`. The header only informs operators, so it never makes a
    /// request fail.
    fn read(header: &str) -> Option<Self> {
        let field = |name| header.trim().split('&').find_map(|field| field.strip_prefix(name));
        let text = |name| {
            let text = field(name).unwrap_or_default().replace('+', " ");
            let text = percent_decode_str(&text).decode_utf8_lossy();
            text[..text.floor_char_boundary(TEXT_BYTES)].to_owned()
        };
        Some(Process { pid: field("pid=")?.parse().ok()?, program: text("program="), host: text("host=") })
    }
}

impl Source {
    pub(crate) fn of(peer: Option<SocketAddr>, headers: &HeaderMap) -> Self {
        let last = |name| headers.get_all(name).iter().next_back()?.to_str().ok();
        // Use the last address, which is the one that the nearest proxy added.
        let origin = last("x-forwarded-for").and_then(|list| list.rsplit(',').next()?.trim().parse().ok());
        Source {
            peer: peer.map(|peer| peer.ip().to_canonical()),
            forwarded_for: peer.and(origin),
            process: last("atomix-process").and_then(Process::read).map(Arc::new),
        }
    }

    pub(super) fn is_process(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the source that all processes at this address have in common, if the address is known.
    pub(super) fn address(&self) -> Option<Source> {
        self.peer.map(|_| Source { process: None, ..*self })
    }

    /// Returns what a client that acts for this source reports about itself, starting with `label`.
    pub(super) fn introduction(&self, label: &str) -> Introduction {
        let address = self.peer.map(|peer| match self.forwarded_for {
            Some(origin) => format!("{origin} via {peer}"),
            None => peer.to_string(),
        });
        let mut reported = Introduction::default();
        reported.label = label.into();
        if let Some(process) = &self.process {
            reported.program.clone_from(&process.program);
            reported.host.clone_from(&process.host);
            reported.pid = Some(process.pid);
            reported.label.extend(address.map(|address| format!(" for {address}")));
        } else {
            reported.host = address.unwrap_or_default();
        }
        reported
    }
}
