//! `atomix etcd import`, which copies the keys and leases of an etcd cluster into Atomix.

use std::path::Path;
use std::time::{Duration, Instant};

use atomix_etcd::{COMMAND_BYTES, Import, ImportError, Progress};
use atomix_service::internal::set;

use crate::args::{Etcd, EtcdImport};
use crate::client::session;
use crate::exit::{Failure, Result, failure, note, say};
use crate::resources::tasks::input::decode;

/// The minimum interval between progress messages.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(Etcd::Import(args): Etcd) -> Result {
    let import = configure(&args)?;
    let builder = session::builder(&args.cluster, session::TIMEOUT)?.command_bytes(COMMAND_BYTES);
    let atomix = session::connect_with(builder, &args.cluster).await?;
    let mut last: Option<Instant> = None;
    let report = |Progress { keys, all_keys, bytes, .. }| {
        if keys == all_keys || last.is_none_or(|at| at.elapsed() >= PAUSE) {
            last = Some(Instant::now());
            note(&format!("copied {keys} of {all_keys} keys, {} MiB", bytes >> 20));
        }
    };
    let imported = import.run(&atomix, report).await;
    session::close(&atomix, args.cluster.timeout).await;
    let imported = imported.map_err(explain)?;
    if imported.has_users {
        note(
            "etcd's users, passwords and roles are not imported, so the keys are now protected only by \
             this cluster's ACL rules. Manage the rules with `atomix permit`",
        );
    }
    say!(
        "imported {} keys and {} leases from revision {}; the key space continues at revision {}",
        imported.keys,
        imported.leases,
        imported.source_revision,
        imported.revision
    );
    Ok(())
}

fn configure(args: &EtcdImport) -> Result<Import> {
    let mut import = set(Import::from_etcd(&args.source), args.quota, Import::quota);
    if let Some(ca) = &args.source_ca {
        import = import.ca(read("--source-ca", ca)?.as_bytes());
    }
    if let Some((certificate, key)) = args.source_cert.as_ref().zip(args.source_key.as_ref()) {
        let certificate = read("--source-cert", certificate)?;
        import = import.identity(certificate.as_bytes(), read("--source-key", key)?.as_bytes());
    }
    if let Some((user, password)) = args.source_user.as_ref().zip(args.source_password_file.as_ref()) {
        import = import.user(user, read("--source-password-file", password)?.trim_end_matches(['\r', '\n']));
    }
    if args.despite_open_cluster {
        import = import.despite_open_cluster();
    }
    Ok(if args.despite_changes { import.despite_changes() } else { import })
}

/// Reads a text file. Errors name the flag instead of the path, because the user may have passed the key or
/// password itself.
fn read(flag: &str, file: &Path) -> Result<String> {
    let bytes = std::fs::read(file).map_err(|error| {
        failure!(Usage, "can't read the file in {flag}: {error}; pass the path of a readable UTF-8 text file")
    })?;
    decode(&bytes).map_err(|line| failure!(Usage, "line {line} of the file in {flag} is not valid UTF-8"))
}

fn explain(error: ImportError) -> Failure {
    match error {
        ImportError::Cluster(error) => error.into(),
        ImportError::Settings(_) => {
            failure!(Usage, "{error}; check --source-ca, --source-cert and --source-key")
        }
        ImportError::Source(_) => {
            failure!(Unreachable, "{error}; check etcd's address and the --source-* options")
        }
        ImportError::Changed { .. } => failure!("{error}, or add --despite-changes"),
        ImportError::OpenCluster => failure!("{error}, or add --despite-open-cluster"),
        _ => failure!("{error}"),
    }
}
