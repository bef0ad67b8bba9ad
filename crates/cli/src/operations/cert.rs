//! `atomix cert`, which creates a certificate authority (CA) and issues certificates.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use atomix::host::files::{self, Need};
use atomix::tls::{Authority, Issued, TlsError, Validity};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::args::{Cert, CertificateOptions};
use crate::exit::{Result, bail, failure, print_report};

/// The name of the CA's files, without the extension.
const CA: &str = "ca";

pub(crate) fn run(args: Cert) -> Result {
    match args {
        Cert::Init { cluster, dir, days, keep_name, json } => {
            if !keep_name {
                check_new_name(&cluster)?;
            }
            let ca =
                Authority::new(&cluster, Validity::days(days)).map_err(|error| failure!(Usage, "{error}"))?;
            if ["ca.pem", "ca.key"].iter().any(|name| dir.join(name).exists()) {
                let dir = dir.display();
                bail!("{dir} already contains a CA, which won't be overwritten: choose another --dir");
            }
            save(&dir.join(CA), ca.certificate_pem(), ca.key_pem(), false, json)
        }
        Cert::Server { names, host, options } => {
            let file = format!("server-{}", names[0].replace(['[', ']'], "").replace(':', "-"));
            issue(&options, &file, |ca, validity| ca.server_with_hosts(&names, &host, validity))
        }
        Cert::Client { name, options } => issue(&options, &name, |ca, validity| ca.client(&name, validity)),
    }
}

/// Rejects a cluster name that would make Go and Java reject the certificates. The name is the authority of
/// their URIs, so those languages parse the part after any `@` as a DNS name, which can't have an empty
/// label.
fn check_new_name(cluster: &str) -> Result {
    let host = cluster.rsplit('@').next().unwrap_or(cluster);
    if !host.is_empty() && host.split('.').any(str::is_empty) {
        bail!(
            Usage,
            "Go and Java can't read certificates for the name {cluster:?}: remove any dot that isn't between \
             two other characters. To rotate a CA that already has this name, add --keep-name"
        );
    }
    Ok(())
}

fn issue(
    CertificateOptions { dir, out, days, json }: &CertificateOptions,
    file: &str,
    sign: impl FnOnce(&Authority, Validity) -> Result<Issued, TlsError>,
) -> Result {
    let read = |name| {
        let path = dir.join(name);
        fs::read(&path).map_err(|error| {
            let cause = files::explain(&error, &path, Need::Read);
            let advice = cause.as_deref().unwrap_or("check --dir, or create a CA with `atomix cert init`");
            failure!(Usage, "can't read {}: {error}; {advice}", path.display())
        })
    };
    let ca = Authority::from_pem(read("ca.pem")?, read("ca.key")?)
        .map_err(|error| failure!(Usage, "{}: {error}", dir.display()))?;
    if ca.expires_at() < SystemTime::now() {
        bail!(
            "the CA in {} has expired, so clients would reject its certificates: rotate it, starting with \
             `atomix cert init {} --dir new-ca`",
            dir.display(),
            ca.cluster()
        );
    }
    let issued = sign(&ca, Validity::days(*days)).map_err(|error| failure!(Usage, "{error}"))?;
    let stem = out.clone().unwrap_or_else(|| dir.join(file));
    if stem.file_name().is_none_or(|name| name.eq_ignore_ascii_case(CA)) {
        let stem = stem.display();
        bail!(
            "can't save the certificate as {stem}: the path must end in a file name other than `ca`, which \
             is reserved for the CA. Choose another name with --out"
        );
    }
    refuse_shared_files([dir.join(CA), stem.clone()].map(|stem| paths_of(&stem)).as_flattened())?;
    save(&stem, issued.certificate_pem(), issued.key_pem(), true, *json)
}

/// Returns the paths of a key and its certificate.
fn paths_of(stem: &Path) -> [PathBuf; 2] {
    ["key", "pem"].map(|ending| stem.with_added_extension(ending))
}

/// Fails if an output path links to the same file as another path in `paths`, because writing the output
/// would overwrite that file. The first two paths are the CA's files, and the rest are the outputs.
fn refuse_shared_files(paths: &[PathBuf]) -> Result {
    let identity = |path: &PathBuf| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    for (place, path) in paths.iter().enumerate().skip(2) {
        let is_same = |other: &&PathBuf| identity(path).is_some() && identity(path) == identity(other);
        if let Some(other) = paths[..place].iter().find(is_same) {
            bail!(
                "{} and {} are the same file: remove the link, or use --out",
                path.display(),
                other.display()
            );
        }
    }
    Ok(())
}

/// Writes `STEM.key` and `STEM.pem`, and prints their paths. Both are synced to temporary files before either
/// is renamed into place.
fn save(stem: &Path, certificate: &str, key: &str, replaces: bool, is_json: bool) -> Result {
    let paths = paths_of(stem);
    let failed = |path: &Path, error: io::Error| {
        let cause = files::explain(&error, path, Need::Replace);
        let advice = cause.as_deref().unwrap_or("check its directory, or choose another location");
        failure!("can't write {}: {error}; {advice}", path.display())
    };
    let mut drafts = Vec::new();
    for (path, text, mode) in [(&paths[0], key, 0o600), (&paths[1], certificate, 0o644)] {
        let (draft, loss) = Draft::new(path, text, mode).map_err(|error| failed(path, error))?;
        // Fail now if replacing the file would lock out one of its users. Otherwise, the problem could go
        // unnoticed, because a server that can't read its new key keeps running until its old certificate
        // expires.
        if let Some(loss) = loss {
            bail!("{loss}; nothing was changed");
        }
        drafts.push((path, draft));
    }
    for (path, draft) in drafts {
        draft.publish(replaces).map_err(|error| failed(path, error))?;
    }
    let [key, certificate] = paths.map(|path| path.display().to_string());
    print_report(is_json, json!({ "certificate": certificate, "key": key }), format!("{certificate}\n{key}"));
    Ok(())
}

/// A temporary file in the same directory as the file that it will become.
struct Draft {
    file: NamedTempFile,
    /// The final path, after following symbolic links.
    target: PathBuf,
}

impl Draft {
    /// Writes `text` to a temporary file that inherits the owner, group and mode of the file at `path`, or
    /// uses `mode` if there is no such file. Also returns an explanation if someone would lose access because
    /// the owner or group couldn't be preserved.
    fn new(path: &Path, text: &str, mode: u32) -> io::Result<(Draft, Option<String>)> {
        let target = files::follow_links(path)?;
        if target.exists() && !target.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let directory = target.parent().unwrap_or(&target);
        fs::create_dir_all(directory)?;
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        let loss = files::inherit(file.as_file(), &target)?;
        file.as_file().sync_all()?;
        Ok((Draft { file, target }, loss))
    }

    fn publish(self, replaces: bool) -> io::Result<()> {
        let persist = if replaces { NamedTempFile::persist } else { NamedTempFile::persist_noclobber };
        persist(self.file, &self.target)?;
        // Sync the directory, so that the file survives a power failure once the command has reported it.
        fs::File::open(self.target.with_file_name("."))?.sync_all()
    }
}
