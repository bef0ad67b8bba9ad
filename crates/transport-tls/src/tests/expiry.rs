//! Tests how the expiration time of a certificate chain is determined.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};

use super::*;

const GAUGE: &str = "atomix_tls_certificate_expiry_timestamp_seconds";

/// Returns one of several times in the far future.
fn end(rank: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(5_000_000_000 + rank)
}

struct Subject {
    params: CertificateParams,
    key: KeyPair,
}

impl Subject {
    fn ca(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Subject { params, key: KeyPair::generate().unwrap() }
    }

    fn server() -> Self {
        let mut params = CertificateParams::new(["one".into()]).unwrap();
        params.subject_alt_names.push(SanType::URI("atomix://prod/server/one:1".try_into().unwrap()));
        Subject { params, key: KeyPair::generate().unwrap() }
    }

    fn signed(&self, by: &Subject, rank: u64) -> String {
        let mut params = self.params.clone();
        params.not_after = end(rank).into();
        params.signed_by(&self.key, &Issuer::from_params(&by.params, &by.key)).unwrap().pem()
    }
}

#[tokio::test]
async fn the_earliest_end_that_the_chain_needs_counts_and_follows_a_replacement() {
    let (root, namesake, middle) = (Subject::ca("root"), Subject::ca("root"), Subject::ca("middle"));
    let own = Subject::server();
    let files = |leaf, middles: &[u64], roots: &[u64], namesakes: &[u64]| {
        let all = |subject: &Subject, by, ranks: &[u64]| {
            String::from_iter(ranks.iter().map(|rank| subject.signed(by, *rank)))
        };
        let chain = own.signed(&middle, leaf) + &all(&middle, &root, middles);
        let cas = all(&namesake, &namesake, namesakes) + &all(&root, &root, roots);
        TlsFiles::from_pem(cas).identity_pem(chain, own.key.serialize_pem())
    };
    let metrics = Metrics::default();
    let _recording = metrics::set_default_local_recorder(&metrics);
    let server = World::new().with(files(9, &[9], &[9], &[]));
    let listener = server.listen(ADDRESS).await.unwrap();
    let published = listener.certificate_expiry().unwrap();
    for (case, files, rank) in [
        ("the own certificate", files(1, &[5], &[9], &[]), 1),
        ("an intermediate", files(5, &[2], &[9], &[]), 2),
        ("the CA", files(9, &[5], &[3], &[]), 3),
        ("a renewed intermediate", files(9, &[1, 4], &[9], &[]), 4),
        ("a renewed CA", files(9, &[9], &[5, 1], &[]), 5),
        ("an old CA that is still trusted", files(6, &[9], &[9], &[1]), 6),
        ("a new CA of the same name", files(9, &[9], &[7], &[9]), 7),
    ] {
        server.replace(files).unwrap();
        assert_eq!((server.chain_expires_at(), *published.borrow()), (Some(end(rank)), end(rank)), "{case}");
        assert_eq!(f64::from_bits(metrics.get(GAUGE)), (5_000_000_000 + rank) as f64, "{case}");
    }
}
