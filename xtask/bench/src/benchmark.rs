//! The list of benchmarks. `cargo xtask bench` also includes this file, so that it can reject an unknown name
//! before it builds anything.

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Benchmark {
    /// Atomix beside etcd, ZooKeeper, and three durable copies without consensus
    Peers,
    /// Writes, reads and idle cost of an application with an embedded server
    Embedded,
    /// The HTTP API beside etcd's JSON gateway
    Http,
    /// Memory of a server whose readers of events stand still
    HttpReaders,
    /// The task queue beside BullMQ on Redis
    Tasks,
    /// The rate limiter beside `put`, and beside a limiter in Lua on Redis
    RateLimiter,
    /// A journal beside `put`, and beside JetStream and Redis Streams
    Journal,
    /// Latency of every resource through every interface, with and without TLS
    Width,
    /// Pause of writes when the leader dies or freezes
    Failover,
    /// One lock, handed from one client to the next
    Lock,
    /// A map with a million keys
    Keys,
    /// Appends to the log and its recovery, beside raw writes and reads
    Log,
    /// Memory of a server during ten million writes
    Memory,
    /// Memory of servers at their quota, with the most wasteful data of each kind
    Quota,
    /// Writes while the leader has idle connections and slow writers
    Crowd,
    /// Cost of each built-in operation on a state of the usual size, and of ten times that
    Operations,
    /// Cost of a task with a group among 1,000 tasks, and among 1,000,000
    Groups,
    /// Writes and a lock of a bystander, during ten minutes of the most expensive requests
    Expensive,
}
