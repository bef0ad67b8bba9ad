//! Certificates and rules.

use atomix::Right;
use atomix::permissions::Rule;
use atomix::tls::{Authority, Validity};
use tonic::Code;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::*;
use crate::PATH;

#[tokio::test]
async fn each_caller_has_the_rights_of_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let address = listener().local_addr().unwrap().to_string();
    let authority = Authority::new("test", Validity::days(1)).unwrap();
    let files = authority.server(&[&address], Validity::days(1)).unwrap().files();
    let builder = Replica::builder(&*address).data_dir(folder.path()).registry(register).tls(files);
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
    let gateway = Gateway::builder(&replica).start(listener()).unwrap();
    let connect = |name: Option<&str>| {
        let mut tls =
            ClientTlsConfig::new().ca_certificate(Certificate::from_pem(authority.certificate_pem()));
        if let Some(issued) = name.map(|name| authority.client(name, Validity::days(1)).unwrap()) {
            tls = tls.identity(Identity::from_pem(issued.certificate_pem(), issued.key_pem()));
        }
        Etcd(Client::new(
            Endpoint::from_shared(gateway.url()).unwrap().tls_config(tls).unwrap().connect_lazy(),
        ))
    };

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
