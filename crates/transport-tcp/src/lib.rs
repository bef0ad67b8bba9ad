//! Ordered frames of bytes over TCP. Each frame has a header with a magic number, its length and a checksum.
//!
//! Not in here: Raft, sessions, and the meaning of frames. Memory use is bounded: the read buffer grows only
//! with data that has arrived. Frames are slices of that buffer. An idle connection has no buffer.
//!
//! | module | what it does |
//! |---|---|
//! | `frame` | the layout of a frame, and the extraction of frames from received bytes |
//! | `address` | lists of addresses as people write them: [`addresses`] |
//! | `names` | name lookups that continue after a connection attempt was given up, and the order of a name's addresses |
//! | `race` | connects to one of several addresses, of which some may be dead |
//! | `transport` | connects and listens: [`TcpTransport`], [`TcpOptions`] |
//! | `listener` | accepts connections, also after single ones have failed |
//! | `sender`, `receiver` | the halves of a connection |

#![forbid(unsafe_code)]

mod address;
mod frame;
mod listener;
mod names;
mod race;
mod receiver;
mod sender;
mod transport;

pub use address::addresses;
pub use transport::{TcpOptions, TcpTransport};
