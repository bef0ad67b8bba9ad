//! The TCP transport for Atomix, which delivers frames of bytes in order.
//!
//! Use [`TcpTransport`] to connect and listen, and [`TcpOptions`] to configure it. The transport knows
//! nothing about Raft, sessions or what the frames mean. Each frame has a header that contains a magic
//! number, the frame's length and a checksum.
//!
//! Memory use is bounded, because a connection's read buffer grows only as data actually arrives. Received
//! frames are slices of that buffer, and an idle connection has no buffer at all.
//!
//! The source code is organized as follows:
//!
//! | Module | Purpose |
//! |---|---|
//! | `frame` | Defines the frame format, and extracts frames from received bytes |
//! | `address` | Parses lists of addresses that users enter: [`addresses`] |
//! | `names` | Runs name lookups, which outlive a canceled connection attempt, and orders the results |
//! | `race` | Connects to one of several addresses, some of which may be dead |
//! | `transport` | Connects and listens: [`TcpTransport`], [`TcpOptions`] |
//! | `listener` | Accepts connections, and continues after individual ones fail |
//! | `loopback` | Warns when a listener's host name resolves to a loopback address |
//! | `sender`, `receiver` | Implement the two halves of a connection |

#![forbid(unsafe_code)]

mod address;
mod frame;
mod listener;
mod loopback;
mod names;
mod race;
mod receiver;
mod sender;
mod transport;

pub use address::addresses;
#[doc(hidden)]
pub use loopback::warn_of_loopback_name;
pub use transport::{TcpOptions, TcpTransport};
