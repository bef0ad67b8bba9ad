//! Backups of a cluster's state, and new clusters from backups.
//!
//! A backup file has 16 bytes that name its format, the length of the description (`u32`, little-endian), the
//! description, its CRC-32C, and a snapshot.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use atomix_client::{Backup, ClientError};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{EntryId, codec};
use atomix_resource::Registry;
use atomix_server::Remains;
use atomix_storage_file::{FileOptions, FileStorage, FolderDisk};
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::families::families;
use crate::{Atomix, Consistency, Error, Index, ResourceError};

/// The first bytes of a backup.
const FORMAT: &[u8; 16] = b"atomix backup 1\n";
/// Longest description.
const DESCRIPTION_BYTES: u32 = 1 << 20;
/// Most parts of a snapshot that wait for the disk.
const WAITING: usize = 4;

impl Atomix {
    /// Writes the cluster's state to a file while the cluster works. The file contains every write that was
    /// acknowledged before the call. It replaces an existing file when the backup is complete. Returns the
    /// index of the last log entry in it. [`restore`] makes a new cluster from the file. Only its owner can read it.
    ///
    /// # Errors
    /// If no server sends its state, or the file can't be written.
    pub async fn back_up(&self, file: impl AsRef<Path>) -> Result<Index, Error> {
        // The answer to any linearizable query names an index that includes all acknowledged writes.
        let query =
            self.session().await?.query(Envelope::Exists("/".into()).encode(), Consistency::Linearizable);
        let through = query.await.map_err(ResourceError::from)?.index;
        let (servers, transport, patience) = self.reach();
        let mut refused = ClientError::Settings("no server address was given".into());
        for server in servers {
            match Backup::begin(transport.clone(), server, through, patience).await {
                Ok(backup) => return keep(backup, file.as_ref()).await,
                Err(error) => refused = error,
            }
        }
        Err(refused.into())
    }
}

async fn keep(mut backup: Backup, file: &Path) -> Result<Index, Error> {
    let (parts, written) = mpsc::channel(WAITING);
    let (meta, path) = (backup.meta.clone(), file.to_path_buf());
    let last = meta.last.index;
    let writing = tokio::task::spawn_blocking(move || write_file(&path, &meta, written));
    let read = async {
        while let Some(part) = backup.next().await? {
            if parts.send(part).await.is_err() {
                break;
            }
        }
        Ok::<_, ClientError>(())
    };
    let read = read.await;
    drop(parts);
    let written = writing.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    read?;
    written.map_err(|error| Error::Settings(format!("cannot write {}: {error}", file.display())))?;
    Ok(last)
}

/// Writes to a temporary file, which replaces `path` at the end.
fn write_file(path: &Path, meta: &SnapshotMeta, mut parts: mpsc::Receiver<Bytes>) -> io::Result<()> {
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("it is not a regular file; name a file, and copy that afterwards"));
    }
    // The rename must replace the target of a symbolic link, not the link.
    let path = &fs::canonicalize(path).unwrap_or_else(|_| path.into());
    let mut beside = path.as_os_str().to_owned();
    beside.push(".partial");
    let beside = PathBuf::from(beside);
    let mut write = || {
        // An interrupted backup may have left this file.
        let _ = fs::remove_file(&beside);
        let mut out = BufWriter::new(File::options().write(true).create_new(true).mode(0o600).open(&beside)?);
        let description = codec::to_bytes(meta);
        out.write_all(FORMAT)?;
        out.write_all(&(description.len() as u32).to_le_bytes())?;
        out.write_all(&description)?;
        out.write_all(&crc32c::crc32c(&description).to_le_bytes())?;
        let (mut size, mut checksum) = (0, 0);
        while let Some(part) = parts.blocking_recv() {
            (size, checksum) = (size + part.len() as u64, crc32c::crc32c_append(checksum, &part));
            out.write_all(&part)?;
        }
        if (size, checksum) != (meta.size, meta.checksum) {
            return Err(io::Error::other("the state did not arrive whole"));
        }
        out.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        rename_durably(&beside, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&beside)))
}

/// Makes a new cluster of one server from a backup, or from the data directory of a stopped server. Writes
/// the new data directory, which must not exist. Returns the last entry of the old log in it.
///
/// Entries that only other servers had are missing. The new cluster refuses servers and clients of the old
/// one. Its fencing tokens are greater than all tokens of the old one.
///
/// `register` adds the program's own kinds of resources. The call blocks while it reads and writes.
///
/// # Errors
/// [`Error::DataDirectory`] if the source is damaged, in use, or neither a backup nor a data directory.
/// [`Error::Settings`] if the new directory exists.
pub fn restore(
    source: impl AsRef<Path>,
    data_dir: impl AsRef<Path>,
    register: impl FnOnce(Registry) -> Registry,
) -> Result<EntryId, Error> {
    let (source, data_dir) = (source.as_ref(), data_dir.as_ref());
    let mut name = data_dir.file_name().unwrap_or_default().to_owned();
    name.push(".partial");
    let beside = data_dir.with_file_name(name);
    if let Some(there) = [data_dir, &beside].into_iter().find(|path| path.exists()) {
        let reason = format!(
            "{} is there already: remove it, or name a new directory inside or beside it",
            there.display()
        );
        return Err(Error::Settings(reason));
    }
    let remains = if source.is_dir() { Remains::of(&mut open(source)?) } else { read_file(source) };
    let remains = remains.map_err(|error| Error::opening(Some(source), error))?;
    let mut machine = register(families());
    let restored = atomix_server::restore(remains, &mut open(&beside)?, &mut machine);
    let moved = restored.map_err(|error| Error::stopped(Some(&beside), error)).and_then(|last| {
        let moved = rename_durably(&beside, data_dir);
        moved.map_err(|error| Error::Settings(format!("cannot create {}: {error}", data_dir.display())))?;
        Ok(last)
    });
    if moved.is_err() {
        let _ = fs::remove_dir_all(&beside);
    }
    moved
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    File::open(to.with_file_name("."))?.sync_all()
}

fn open(path: &Path) -> Result<FileStorage, Error> {
    let disk = FolderDisk::open(path).map_err(|error| Error::opening(Some(path), error))?;
    FileStorage::open(Box::new(disk), FileOptions::default())
        .map_err(|error| Error::opening(Some(path), error))
}

fn read_file(path: &Path) -> Result<Remains, atomix_storage::StorageError> {
    use atomix_storage::StorageError::{Corrupt, Foreign, Unusable};
    let mut file = File::open(path).map_err(|error| Unusable(error.to_string()))?;
    let mut format = [0; FORMAT.len()];
    let no_backup = |_| Foreign("it is neither a backup nor a data directory".into());
    file.read_exact(&mut format).map_err(no_backup)?;
    if format != *FORMAT {
        return Err(no_backup(io::Error::other("")));
    }
    let cut = |_| Corrupt("the backup is cut off".into());
    let mut number = [0; 4];
    file.read_exact(&mut number).map_err(cut)?;
    let length = u32::from_le_bytes(number).min(DESCRIPTION_BYTES);
    let mut description = vec![0; length as usize];
    file.read_exact(&mut description).map_err(cut)?;
    file.read_exact(&mut number).map_err(cut)?;
    let is_whole = crc32c::crc32c(&description) == u32::from_le_bytes(number);
    let meta: Option<SnapshotMeta> = codec::from_bytes(&description).ok().filter(|_| is_whole);
    let meta = meta.ok_or_else(|| Corrupt("the description of the backup is damaged".into()))?;
    let mut data = Vec::new();
    file.read_to_end(&mut data).map_err(|error| Unusable(error.to_string()))?;
    if data.len() as u64 != meta.size || crc32c::crc32c(&data) != meta.checksum {
        return Err(Corrupt("the backup is damaged".into()));
    }
    Ok(Remains { snapshot: Some((meta, data.into())), entries: Vec::new() })
}
