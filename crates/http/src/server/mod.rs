//! A server for the router.
