//! Tests of the certificates that a process issues with the CA's key.

use std::fs;

use super::*;
use crate::credentials::Credentials;
use crate::files::TlsError;

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// Connects to the listener at `ADDRESS`, and requires its certificate to be valid for `host`.
async fn reaches(client: &TlsTransport, host: &str) -> bool {
    client.connect(&format!("{ADDRESS} as {host}:1")).await.is_ok()
}

#[tokio::test]
async fn the_certificate_covers_each_way_to_reach_the_server_and_no_other() {
    let world = World::new();
    let files = world.trust().ca_key_pem(world.ca.key_pem());
    let server = world.with(files.clone().host(" Balancer.example:443").host("fd00::2").host(""));
    let mut listener = server.listen(ADDRESS).await.unwrap();
    let own = texts(&[ADDRESS, "[fd00::1]:1", "/run/socket"]);
    listener.set_addresses(&own, &texts(&["all.example.:1"])).unwrap();
    assert_eq!(server.server_names(), [ADDRESS, "*"]);
    let client = world.client();
    let covered = ["one", "[fd00::1]", "all.example", "all.example.", "localhost", "127.0.0.1", "[::1]"];
    for host in covered.into_iter().chain(["balancer.example", "[fd00::2]"]) {
        assert!(reaches(&client, host).await, "{host}");
    }
    assert!(!reaches(&client, "two").await);

    server.replace(files.clone().host("two")).unwrap();
    assert!(reaches(&client, "two").await && reaches(&client, "all.example").await);
    says(server.replace(files.host("https://two/")).unwrap_err(), "not a valid host");
}

#[tokio::test]
async fn the_certificate_is_renewed_when_the_clock_has_moved_even_without_the_files() {
    let world = World::new();
    let directory = tempfile::tempdir().unwrap();
    let key = directory.path().join("ca.key");
    fs::write(&key, world.ca.key_pem()).unwrap();
    let server = world.with(world.trust().ca_key(&key));
    let mut listener = server.listen(ADDRESS).await.unwrap();
    listener.set_addresses(&texts(&[ADDRESS]), &[]).unwrap();
    fs::remove_file(&key).unwrap();
    let (now, day) = (SystemTime::now(), Duration::from_hours(24));
    for (issued_at, is_renewed) in [(now - day, false), (now - day * 8, true), (now + day * 8, true)] {
        let current = server.store.current();
        let aged = Arc::new(Credentials {
            verifier: current.verifier.clone(),
            own: current.own.clone(),
            chain_expiry: current.chain_expiry,
            issued_at: Some(issued_at),
        });
        *server.store.current.lock() = aged.clone();
        assert!(reaches(&world.client(), "one").await);
        assert_eq!(!Arc::ptr_eq(&server.store.current(), &aged), is_renewed);
    }
    assert!(server.chain_expires_at() < server.expires_at(), "the CA expires first, and must be reported");
}

#[tokio::test]
async fn a_new_ca_key_takes_effect_once_its_ca_is_trusted() {
    let (world, new) = (World::new(), Authority::new("prod", valid()).unwrap());
    let directory = tempfile::tempdir().unwrap();
    let [ca, key] = ["ca.pem", "ca.key"].map(|name| directory.path().join(name));
    fs::write(&ca, world.ca.certificate_pem()).unwrap();
    fs::write(&key, world.ca.key_pem()).unwrap();
    let start = || TlsTransport::new(world.network.clone(), TlsFiles::new(&ca).ca_key(&key));
    let _listener = start().unwrap().listen(ADDRESS).await.unwrap();
    let trusts_new = world.with(TlsFiles::from_pem(new.certificate_pem()));

    fs::write(&key, new.key_pem()).unwrap();
    says(start().unwrap_err(), "ca.key: the key does not match");
    assert!(reaches(&world.client(), "localhost").await && !reaches(&trusts_new, "localhost").await);
    fs::write(&ca, [world.ca.certificate_pem(), new.certificate_pem()].concat()).unwrap();
    assert!(reaches(&trusts_new, "localhost").await && !reaches(&world.client(), "localhost").await);
}

#[test]
fn a_key_in_place_of_a_path_is_never_shown() {
    let world = World::new();
    let pem = world.ca.key_pem();
    let line = pem.lines().nth(1).unwrap();
    for key in [pem, line] {
        for files in [TlsFiles::new(key), world.trust().ca_key(key), world.trust().identity(key, key)] {
            let shown = format!("{files:?}");
            let error = TlsTransport::new(world.network.clone(), files).unwrap_err();
            assert!(matches!(error, TlsError::Invalid(_)));
            says(&error, "must be the path of a file");
            assert!(!format!("{shown} {error} {error:?}").contains(&line[40..]));
        }
    }
}
