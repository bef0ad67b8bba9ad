//! Tests the choice of cryptography provider.

use atomix_transport::Transport;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};

use super::{ADDRESS, World, pair};
use crate::TlsTransport;

fn only(group: &'static dyn SupportedKxGroup) -> CryptoProvider {
    CryptoProvider { kx_groups: vec![group], ..default_provider() }
}

#[tokio::test]
async fn the_default_meets_ends_with_and_without_post_quantum_key_exchange() {
    let world = World::new();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    for group in [kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1] {
        pair(&world.with(world.trust().provider(only(group))), &mut listener).await;
    }
    let first = world.client().store.current().verifier.provider.kx_groups[0].name();
    assert_eq!(first, rustls::NamedGroup::X25519MLKEM768);
}

#[tokio::test]
async fn a_chosen_provider_is_used_and_outlasts_a_replacement() {
    let world = World::new();
    let files = || world.ca.server(&[ADDRESS], super::valid()).unwrap().files();
    let server = world.with(files().provider(only(kx_group::SECP384R1)));
    let mut listener = server.listen(ADDRESS).await.unwrap();
    let other = world.with(world.trust().provider(only(kx_group::X25519)));
    assert!(other.connect(ADDRESS).await.is_err());
    server.replace(files()).unwrap();
    assert!(other.connect(ADDRESS).await.is_err());
    pair(&world.client(), &mut listener).await;
}

#[test]
fn a_provider_without_tls_1_3_is_refused_at_once() {
    let world = World::new();
    let files = world.trust().provider(CryptoProvider { cipher_suites: Vec::new(), ..default_provider() });
    let error = TlsTransport::new(world.network.clone(), files).unwrap_err();
    assert!(error.to_string().contains("TlsFiles::provider"), "{error}");
}
