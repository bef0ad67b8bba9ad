//! Tests which certificates and files are accepted, and the error messages for those that aren't.

use std::fs;

use rustls::sign::CertifiedKey;

use super::*;
use crate::credentials::Credentials;

/// Makes `transport` show a certificate that it would refuse at its start.
fn showing(transport: TlsTransport, certificate: &Issued, key: &Issued) -> TlsTransport {
    let current = transport.store.current();
    let pem = |issued: &Issued| issued.files().read().unwrap().identity.unwrap();
    let key = current.verifier.provider.key_provider.load_private_key(pem(key).1.key().unwrap()).unwrap();
    let pair = CertifiedKey::new(pem(certificate).0.certificates().unwrap(), key);
    let own = Some((current.holder().unwrap().clone(), Arc::new(pair.into())));
    *transport.store.current.lock() = Arc::new(Credentials {
        verifier: current.verifier.clone(),
        own,
        chain_expiry: None,
        issued_at: None,
    });
    transport
}

/// Fails twice. Each end must count both failures, and warn once.
async fn refused(dialer: &dyn Transport, server: &dyn Transport, label: &str, words: &str) {
    let metrics = Metrics::default();
    let _recording = metrics::set_default_local_recorder(&metrics);
    let mut listener = server.listen(ADDRESS).await.unwrap();
    for _ in 0..2 {
        says(dialer.connect(ADDRESS).await.unwrap_err(), words);
    }
    assert!(tokio::time::timeout(Duration::from_secs(1), listener.accept()).await.is_err());
    assert_eq!(metrics.get(&format!("atomix_tls_handshake_failures_total {label}")), 4);
    let warnings = warnings();
    assert!(warnings.len() == 2 && warnings.iter().all(|line| line.contains(words)), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn both_ends_name_the_cause_of_a_refusal() {
    let mut world = World::new();
    let stranger = World::new().ca;
    let other = Authority::new("test", valid()).unwrap();
    let bundle = [other.certificate_pem(), world.ca.certificate_pem()].concat();
    world.ca = Authority::from_pem(bundle, world.ca.key_pem()).unwrap();
    for (ca, validity, label, words) in [
        (&world.ca, past(), "expired", "has expired"),
        (&world.ca, future(), "not_yet_valid", "not yet valid"),
        (&stranger, valid(), "unknown_issuer", "unknown issuer"),
        (&other, valid(), "other_cluster", "another cluster"),
    ] {
        let client = ca.client("x", validity).unwrap();
        let server = ca.server(&[ADDRESS], validity).unwrap();
        refused(&showing(world.client(), &client, &client), &world.server(), label, words).await;
        refused(&world.client(), &showing(world.server(), &server, &server), label, words).await;
        let bus = showing(world.client(), &client, &client).between_clients().unwrap();
        refused(&*world.client().between_clients().unwrap(), &*bus, label, words).await;
    }
    let elsewhere = world.with(world.ca.server(&["two:1"], valid()).unwrap().files());
    refused(&world.client(), &elsewhere, "wrong_name", "wrong name").await;
    refused(&world.with(world.trust().cluster("test")), &world.server(), "other_cluster", "another cluster")
        .await;
}

// Threat: A handshake comes from another cluster, or is replayed.
#[tokio::test(start_paused = true)]
async fn a_certificate_is_useless_without_its_key() {
    let world = World::new();
    let [one, two] = [(); 2].map(|()| world.ca.server(&[ADDRESS], valid()).unwrap());
    refused(&showing(world.client(), &one, &two), &world.server(), "unknown_issuer", "handshake failed")
        .await;
    refused(&world.client(), &showing(world.server(), &one, &two), "unknown_issuer", "handshake failed")
        .await;
}

// Threat: A stranger reads or changes traffic, or acts as a server.
#[tokio::test(start_paused = true)]
async fn a_client_certificate_never_passes_for_a_servers() {
    let world = World::new();
    says(world.client().listen(ADDRESS).await.err().unwrap(), "not a server");
    let client = world.ca.client("one", valid()).unwrap();
    refused(&world.server(), &showing(world.server(), &client, &client), "not_a_server", "not a server")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_bus_needs_certificates_and_is_not_a_server() {
    let world = World::new();
    let bus = |transport: TlsTransport| transport.between_clients().unwrap();
    let (near, far) =
        pair(&*bus(world.server()), &mut bus(world.client()).listen("any text").await.unwrap()).await;
    assert_eq!(near.peer.unwrap(), "atomix://prod/client/billing");
    says(far.peer.unwrap(), "/server/7");
    refused(&world.client(), &*bus(world.server()), "wrong_endpoint", "message bus protocol").await;
    refused(&*bus(world.with(world.trust())), &*bus(world.client()), "no_certificate", "is missing").await;
    says(bus(world.with(world.trust())).listen(ADDRESS).await.err().unwrap(), "requires a certificate");
}

#[tokio::test(start_paused = true)]
async fn a_client_without_certificate_is_anonymous() {
    let world = World::new();
    let (near, far) =
        pair(&world.with(world.trust()), &mut world.server().listen(ADDRESS).await.unwrap()).await;
    assert_eq!(near.peer.unwrap(), "atomix://prod/server/one:1 atomix://prod/server/7");
    assert_eq!(far.peer.unwrap(), "atomix://prod/anonymous");
}

#[test]
fn unclear_identities_are_refused() {
    for (uris, words) in [
        ("", "no atomix URI"),
        ("a/server/1,a/client/x", "both a server and a client"),
        ("a/server/1,b/server/2", "several clusters"),
        ("a/client/x,a/client/y", "several client names"),
        ("a/client/x atomix://a/server/1", "contains a space"),
        ("a/client/anonymous", "reserved"),
        ("a/client/-x", "not a client name"),
        (&format!("a/client/{}", "x".repeat(129)), "not a client name"),
        ("/client/x", "not a cluster name"),
        ("a/anonymous", "neither"),
        ("a/server/", "neither"),
        ("a/client/x/server/1", "neither"),
    ] {
        let uris: Vec<_> = uris.split_terminator(',').map(|uri| format!("atomix://{uri}")).collect();
        says(Holder::named(&uris, SystemTime::now()).unwrap_err(), words);
    }
}

#[test]
fn an_ipv6_address_is_issued_escaped_and_read_in_both_forms() {
    let issued = World::new().ca.server(&["[::1]:1"], valid()).unwrap();
    let der = issued.files().read().unwrap().identity.unwrap().0.certificates().unwrap().remove(0);
    assert_eq!(crate::certificate::uris(&der).unwrap(), ["atomix://prod/server/%5B::1%5D:1"]);
    for name in ["%5B::1%5D:1", "%5b::1%5d:1", "[::1]:1"] {
        let holder = Holder::named(&[format!("atomix://prod/server/{name}")], SystemTime::now()).unwrap();
        assert_eq!((&*holder.server_names[0], &*holder.peer), ("[::1]:1", "atomix://prod/server/[::1]:1"));
    }
}

#[test]
fn a_malformed_uri_is_not_overlooked() {
    let issued = World::new().ca.client("xyz", valid()).unwrap();
    let mut der = issued.files().read().unwrap().identity.unwrap().0.certificates().unwrap()[0].to_vec();
    let uri = der.windows(10).position(|bytes| bytes == b"client/xyz").unwrap();
    der[uri + 8] = 0xff;
    says(Holder::of(&der).unwrap_err(), "not printable ASCII");
    says(crate::foreign::client_name(&der).unwrap_err(), "has an atomix URI");
}

#[test]
fn unusable_files_are_named_at_the_start() {
    let world = World::new();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("own.pem");
    let start = || TlsTransport::new(world.network.clone(), world.trust().identity(&path, &path));
    says(start().unwrap_err(), "own.pem: can't read the file");
    let both = |ca: &Authority, validity| {
        ca.client("x", validity).map(|own| [own.key_pem(), own.certificate_pem()].concat()).unwrap()
    };
    let own = world.ca.client("x", valid()).unwrap();
    let certificate = own.certificate_pem();
    let key = own.key_pem();
    let mut without_host = rcgen::CertificateParams::default();
    without_host.extended_key_usages.push(rcgen::ExtendedKeyUsagePurpose::ServerAuth);
    let without_host = world.ca.issue(without_host, "server", &[ADDRESS], valid()).unwrap();
    for (content, words) in [
        ([without_host.certificate_pem(), without_host.key_pem()].concat(), "as a DNS or IP name"),
        (both(&world.ca, past()), "expired (valid until 1970-01-02 00:00:00 UTC)"),
        (both(&world.ca, future()), "not yet valid"),
        (both(&World::new().ca, valid()), "not signed by"),
        ([certificate, world.ca.key_pem()].concat(), "does not match"),
        ([certificate, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")].concat(), "encrypted"),
        (certificate.into(), "BEGIN PRIVATE KEY"),
        (certificate[..200].into(), "truncated"),
        (world.ca.certificate_pem().into(), "atomix://CLUSTER/client/NAME"),
        ("0\u{82}".into(), "DER"),
    ] {
        fs::write(&path, content).unwrap();
        says(start().unwrap_err(), words);
        says(start().unwrap_err(), "own.pem");
    }
    let untidy = format!(
        "\u{feff}{}\u{feff}{certificate}Bag Attributes\n\u{feff}{key}",
        world.ca.certificate_pem().trim()
    );
    fs::write(&path, untidy.replace('\n', " \r\n  ")).unwrap();
    start().unwrap();
    fs::write(&path, Vec::from_iter(untidy.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    start().unwrap();
    says(Authority::from_pem(world.ca.certificate_pem(), key).unwrap_err(), "does not match");
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn changed_files_are_taken_and_half_replaced_ones_are_not() {
    let world = World::new();
    let next = World::new().ca;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let install = |version: &str, ca: &str, certificate: &Issued, key: &Issued| {
        fs::create_dir(path(version)).unwrap();
        for (name, text) in [("ca", ca), ("crt", certificate.certificate_pem()), ("key", key.key_pem())] {
            fs::write(path(version).join(name), text).unwrap();
        }
        std::os::unix::fs::symlink(version, path("link")).unwrap();
        fs::rename(path("link"), path("data")).unwrap();
    };
    let old = world.ca.server(&[ADDRESS], valid()).unwrap();
    let new = next.server(&[ADDRESS, "8"], valid()).unwrap();
    let bundle = [world.ca.certificate_pem(), next.certificate_pem()].concat();
    install("1", world.ca.certificate_pem(), &old, &old);
    let server = world.with(TlsFiles::new(path("data/ca")).identity(path("data/crt"), path("data/key")));
    let mut listener = server.listen(ADDRESS).await.unwrap();

    install("2", &bundle, &new, &old);
    server.store.refresh();
    server.store.refresh();
    assert!(matches!(&warnings()[..], [one] if one.contains("does not match")));
    let (mut near, mut far) = pair(&world.client(), &mut listener).await;

    install("3", &bundle, &new, &new);
    pair(&world.with(next.client("x", valid()).unwrap().files()), &mut listener).await;
    assert_eq!(server.server_names(), [ADDRESS, "8"]);
    near.sender.send(&mut vec!["still here".into()]).await.unwrap();
    assert_eq!(receive(&mut far).await.unwrap(), ["still here"]);
}

#[test]
fn a_replacement_moves_the_expiry_and_keeps_the_role() {
    let world = World::new();
    let server = world.server();
    let end = SystemTime::UNIX_EPOCH + Duration::from_secs(5_000_000_000);
    server
        .replace(
            world
                .ca
                .server(&[ADDRESS, "[::1]:1"], Validity::between(SystemTime::UNIX_EPOCH, end))
                .unwrap()
                .files(),
        )
        .unwrap();
    says(server.replace(world.trust()).unwrap_err(), "have the same cluster and role");
    says(
        server.replace(world.ca.client("x", valid()).unwrap().files()).unwrap_err(),
        "have the same cluster and role",
    );
    says(
        server.replace(world.ca.server(&["two:1"], valid()).unwrap().files()).unwrap_err(),
        "for the server two:1",
    );
    assert_eq!(server.expires_at(), Some(end));
    assert!(server.chain_expires_at() < Some(end), "the CA ends first");
}

#[tokio::test]
async fn a_connection_ends_when_the_far_certificate_expires() {
    let world = World::new();
    let mut listener = world.server().listen(ADDRESS).await.unwrap();
    // On a slow machine, the certificate may expire before the handshake.
    for seconds in [1, 2, 8, 30] {
        let validity =
            Validity::between(SystemTime::UNIX_EPOCH, SystemTime::now() + Duration::from_secs(seconds));
        let brief = world.ca.client("x", validity).unwrap();
        let Ok(_near) = showing(world.client(), &brief, &brief).connect(ADDRESS).await else { continue };
        let mut far = listener.accept().await.unwrap();
        says(
            tokio::time::timeout(Duration::from_secs(60), receive(&mut far)).await.unwrap().unwrap_err(),
            "has expired",
        );
        return says(far.sender.send(&mut vec!["late".into()]).await.unwrap_err(), "has expired");
    }
    panic!("no handshake succeeded");
}
