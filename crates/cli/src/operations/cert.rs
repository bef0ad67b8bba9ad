//! `atomix cert`.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use atomix::tls::{Authority, Issued, TlsError, Validity};
use tempfile::NamedTempFile;

use crate::args::{Cert, CertificateOptions};
use crate::exit::{Result, bail, failure, say};

/// Name of the CA's files, without the ending.
const CA: &str = "ca";

/// Runs the command.
pub(crate) fn run(args: Cert) -> Result {
    match args {
        Cert::Init { cluster, dir, days } => {
            let ca =
                Authority::new(&cluster, Validity::days(days)).map_err(|error| failure!(Usage, "{error}"))?;
            if ["ca.pem", "ca.key"].iter().any(|name| dir.join(name).exists()) {
                let dir = dir.display();
                bail!("{dir} contains a CA already, which is never overwritten: choose another --dir");
            }
            save(&dir.join(CA), ca.certificate_pem(), ca.key_pem(), false)
        }
        Cert::Server { names, host, options } => {
            let file = format!("server-{}", names[0].replace(['[', ']'], "").replace(':', "-"));
            issue(&options, &file, |ca, validity| ca.server_with_hosts(&names, &host, validity))
        }
        Cert::Client { name, options } => issue(&options, &name, |ca, validity| ca.client(&name, validity)),
    }
}

fn issue(
    CertificateOptions { dir, out, days }: &CertificateOptions,
    file: &str,
    sign: impl FnOnce(&Authority, Validity) -> Result<Issued, TlsError>,
) -> Result {
    let read = |name| {
        let path = dir.join(name);
        let advice = "check --dir, or create a CA with `atomix cert init`";
        fs::read(&path).map_err(|error| failure!(Usage, "can't read {}: {error}; {advice}", path.display()))
    };
    let ca = Authority::from_pem(read("ca.pem")?, read("ca.key")?)
        .map_err(|error| failure!(Usage, "{}: {error}", dir.display()))?;
    let issued = sign(&ca, Validity::days(*days)).map_err(|error| failure!(Usage, "{error}"))?;
    let stem = out.clone().unwrap_or_else(|| dir.join(file));
    if stem.file_name().is_none_or(|name| name.eq_ignore_ascii_case(CA)) {
        let stem = stem.display();
        bail!("{stem} can't name these files, and `ca` is reserved for a CA: choose a name with --out");
    }
    save(&stem, issued.certificate_pem(), issued.key_pem(), true)
}

/// Writes `STEM.key` and `STEM.pem`, and prints their paths. Both are complete on disk before one of them
/// gets its name.
fn save(stem: &Path, certificate: &str, key: &str, replaces: bool) -> Result {
    let paths = ["key", "pem"].map(|ending| stem.with_added_extension(ending));
    let persist = if replaces { NamedTempFile::persist } else { NamedTempFile::persist_noclobber };
    let write = || -> io::Result<()> {
        let drafts = [draft(&paths[0], key, 0o600)?, draft(&paths[1], certificate, 0o644)?];
        for (draft, path) in drafts.into_iter().zip(&paths) {
            persist(draft, path)?;
        }
        // The command reports both files, so their names must survive a power cut.
        fs::File::open(paths[0].with_file_name("."))?.sync_all()
    };
    let [key, certificate] = paths.each_ref().map(|path| path.display());
    write().map_err(|error| {
        failure!("can't write {certificate} and its key: {error}; check the directory and its permissions")
    })?;
    say!("{certificate}\n{key}");
    Ok(())
}

/// Writes a temporary file beside `path`.
fn draft(path: &Path, text: &str, mode: u32) -> io::Result<NamedTempFile> {
    let directory = path.parent().unwrap_or(path);
    fs::create_dir_all(directory)?;
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    // After root has renewed a key, the server's user must still be able to read it.
    if let Ok(old) = fs::metadata(path) {
        fchown(&file, Some(old.uid()), None)?;
    }
    file.as_file().sync_all()?;
    Ok(file)
}
