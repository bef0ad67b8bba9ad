//! Tests over loopback and in memory.
