//! Tests custom resources, storage backends and transports.

#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod divergence;
mod own_resource;
mod own_storage;
mod own_transport;
mod revisions;
