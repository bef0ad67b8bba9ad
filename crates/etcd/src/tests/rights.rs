//! Tests authentication with certificates and logins, and the enforcement of ACL rules.

use atomix::guests::Reception;
use atomix::permissions::Rule;
use atomix::tls::{Authority, Https, Validity};
use atomix::{AccessToken, Right};
use tonic::Code;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::*;
use crate::PATH;

/// A server with TLS and rules.
struct Guarded {
    folder: tempfile::TempDir,
    authority: Authority,
    replica: Replica,
}

impl Guarded {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let address = listener().local_addr().unwrap().to_string();
        let authority = Authority::new("test", Validity::days(1)).unwrap();
        let files = authority.server(&[&address], Validity::days(1)).unwrap().files();
        let builder =
            patient(Replica::builder(&*address)).data_dir(folder.path()).registry(register).tls(files);
        let replica = builder.bootstrap([&*address]).await.unwrap();
        replica.ready().await.unwrap();
        let rules = [
            ("operator", Right::Manage, "/"),
            ("writer", Right::Write, PATH),
            ("reader", Right::Read, PATH),
            ("other", Right::Write, "/other"),
        ];
        let permissions = replica.atomix().permissions().await.unwrap();
        permissions
            .add_all(rules.map(|(client, right, path)| Rule::new(client, right, path)).into())
            .await
            .unwrap();
        Guarded { folder, authority, replica }
    }

    /// Connects with the certificate that a CA gives to a client, or without one.
    fn connect(&self, gateway: &Gateway, client: Option<(&Authority, &str)>) -> Etcd {
        let mut tls =
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(self.authority.certificate_pem()));
        if let Some(issued) = client.map(|(ca, name)| ca.client(name, Validity::days(1)).unwrap()) {
            tls = tls.identity(Identity::from_pem(issued.certificate_pem(), issued.key_pem()));
        }
        Etcd(Client::new(
            Endpoint::from_shared(gateway.url()).unwrap().tls_config(tls).unwrap().connect_lazy(),
        ))
    }

    fn https(&self) -> Https {
        Https::new(Reception::from(&self.replica.atomix()).tls().unwrap()).unwrap()
    }
}

#[tokio::test]
async fn each_caller_has_the_rights_of_its_certificate() {
    let server = Guarded::start().await;
    let permissions = server.replica.atomix().permissions().await.unwrap();
    let gateway = Gateway::builder(&server.replica).start(listener()).unwrap();
    let connect = |name: Option<&str>| server.connect(&gateway, name.map(|name| (&server.authority, name)));

    connect(Some("writer")).put("a", "secret").await;
    let reader = connect(Some("reader"));
    assert_eq!((reader.all(true).await.unwrap().count, reader.all(false).await.unwrap().count), (1, 1));
    assert_eq!(reader.put_with("a", "", 0).await.unwrap_err().code(), Code::PermissionDenied);
    for (name, code) in [
        (Some("other"), Code::PermissionDenied),
        (Some("stranger"), Code::PermissionDenied),
        (None, Code::Unauthenticated),
    ] {
        let etcd = connect(name);
        let refusals = [etcd.all(true).await.err(), etcd.all(false).await.err(), etcd.watch(0).await.err()];
        assert_eq!(
            refusals.map(|refusal| refusal.map(|refusal| refusal.code())),
            [Some(code); 3],
            "{name:?}"
        );
    }

    let mut watching = reader.watch(0).await.unwrap();
    watching.next().await;
    permissions.remove("reader", &[Right::Read], PATH).await.unwrap();
    assert_eq!(watching.try_next().await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_login_gives_the_rights_of_its_token_until_that_is_removed() {
    let server = Guarded::start().await;
    let permissions = server.replica.atomix().permissions().await.unwrap();
    let password = "a password of some length, for reader";
    let id = permissions.add_token("reader", &AccessToken::new(password)).await.unwrap();
    let gateway = Gateway::builder(&server.replica).start(listener()).unwrap();
    let log_in = async |etcd: &Etcd, name: &str, password: &str| {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let answer = etcd.0.call::<AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", request).await;
        answer.map(|answer| answer.token).map_err(|error| error.message().to_owned())
    };
    let stranger = server.connect(&gateway, None);
    for (name, password) in [("writer", password), ("reader", "a guess"), ("", "")] {
        assert!(log_in(&stranger, name, password).await.unwrap_err().contains("authentication failed"));
    }
    let writer = server.connect(&gateway, Some((&server.authority, "writer")));
    assert!(log_in(&writer, "root", "of the earlier etcd").await.unwrap_err().contains("not enabled"));

    let with = |token: &str| Etcd(stranger.0.clone().with("token", token.parse().unwrap()));
    let reader = with(&log_in(&stranger, "reader", password).await.unwrap());
    assert_eq!(reader.all(false).await.unwrap().count, 0);
    assert_eq!(reader.put_with("a", "", 0).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(
        with("atomix.a guess").all(true).await.unwrap_err().message(),
        "etcdserver: invalid auth token"
    );
    permissions.remove_token(id).await.unwrap();
    assert!(reader.all(false).await.is_err());
    assert_eq!(reader.all(false).await.unwrap_err().message(), "etcdserver: invalid auth token");
}

#[tokio::test]
async fn neither_a_further_ca_nor_a_default_client_gives_more_than_its_name() {
    let server = Guarded::start().await;
    let (foreign, file) =
        (Authority::new("test", Validity::days(1)).unwrap(), server.folder.path().join("ca.pem"));
    std::fs::write(&file, foreign.certificate_pem()).unwrap();
    let https = server.https().client_ca(file).unwrap().default_client("reader").unwrap();
    let gateway = Gateway::builder(&server.replica).https(https).start(listener()).unwrap();

    server.connect(&gateway, Some((&server.authority, "writer"))).put("a", "").await;
    let nameless = server.connect(&gateway, None);
    assert_eq!(nameless.all(false).await.unwrap().count, 1);
    assert_eq!(nameless.put_with("a", "", 0).await.unwrap_err().code(), Code::PermissionDenied);
    let forged = server.connect(&gateway, Some((&foreign, "operator")));
    assert!(forged.all(false).await.is_err(), "another CA has given a name of the cluster");
    assert!(server.https().default_client("anonymous").is_err());
}

#[tokio::test]
async fn a_reader_that_arrives_before_the_store_exists_is_not_denied() {
    let server = Guarded::start().await;
    let gateway = Gateway::builder(&server.replica).start(listener()).unwrap();
    let connect = |name| server.connect(&gateway, Some((&server.authority, name)));
    connect("writer").put("a", "").await;
    // The gateway creates the store again only at its next round.
    server.replica.atomix().delete_forced(PATH).await.unwrap();
    assert_eq!(connect("reader").all(true).await.unwrap().count, 0);
}

#[tokio::test]
async fn strangers_take_no_connection_from_a_client_with_a_login() {
    let server = Guarded::start().await;
    let password = "a password of some length, for reader";
    let permissions = server.replica.atomix().permissions().await.unwrap();
    permissions.add_token("reader", &AccessToken::new(password)).await.unwrap();
    let mut limits = atomix_http::server::ConnectionLimits::default();
    limits.connections = 4;
    let gateway = Gateway::builder(&server.replica).limits(limits).start(listener()).unwrap();
    let token = format!("atomix.{password}").parse().unwrap();
    let mut watching = Etcd(server.connect(&gateway, None).0.with("token", token)).watch(0).await.unwrap();
    watching.next().await;

    let strangers = [(); 12].map(|()| server.connect(&gateway, None));
    for stranger in &strangers {
        assert!(stranger.all(true).await.is_err());
    }
    server.connect(&gateway, Some((&server.authority, "writer"))).put("a", "").await;
    assert_eq!(watching.next().await.events.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_a_leader_neither_a_login_nor_wrong_tokens_keep_a_client_from_local_reads() {
    let (mut cluster, [door, ..]) = start::<3>().await;
    // This caller is new at its gateway, and has to pass the pool.
    let other = TestGateway::at(cluster.replica(0).unwrap());
    door.etcd.put("a", "").await;
    door.etcd.all(false).await.unwrap();
    cluster.isolate(0).unwrap();
    cluster.replica(0).unwrap().statuses().wait_for(|status| status.leader.is_none()).await.unwrap();

    // Each of these waits for the cluster, because the token may be newer than the server's copy.
    let guesses = futures_util::future::select_all((0..32).map(|guess| {
        let stranger =
            Etcd(other.etcd.0.clone().with("token", format!("atomix.guess {guess}").parse().unwrap()));
        Box::pin(async move { stranger.all(true).await })
    }));
    let client = async {
        let request = AuthenticateRequest { name: "root".into(), password: "of the earlier etcd".into() };
        let login =
            other.etcd.0.call::<AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", request).await;
        assert!(login.unwrap_err().message().contains("not enabled"));
        other.etcd.all(true).await.unwrap().count
    };
    tokio::select! {
        biased;
        (guess, ..) = guesses => panic!("a guess has ended first: {guess:?}"),
        count = client => assert_eq!(count, 1),
    }
}
