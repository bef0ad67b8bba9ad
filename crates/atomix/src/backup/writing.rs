//! Downloading a snapshot from a server and writing it as a backup.

use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use atomix_client::{Backup, ClientError};
use atomix_host::files::{self, Need};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::limits;
use atomix_protocol::peer::SnapshotMeta;
use bytes::Bytes;
use tokio::sync::mpsc;

use super::destination::{Saved, Target};
use super::format;
use super::locked_file::LockedFile;
use crate::{Address, Atomix, ClusterId, Consistency, Error, Index, ResourceError};

/// The maximum number of downloaded snapshot chunks that can be waiting to be written.
const MAX_QUEUED_CHUNKS: usize = 4;
/// How long to look for the leader when reporting a completed backup.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why writing a backup failed.
enum Fault {
    /// The server didn't send a complete snapshot. Another server may still succeed.
    Server(ClientError),
    /// Writing to the file or stream failed.
    Output(io::Error),
    /// The client couldn't get a session, or the initial query to the cluster failed.
    Cluster(Error),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Fault::Output(error)
    }
}

impl Fault {
    fn into_error(self, output: impl std::fmt::Display) -> Error {
        match self {
            Fault::Server(error) => error.into(),
            Fault::Output(error) => Error::Settings(format!("cannot write {output}: {error}")),
            Fault::Cluster(error) => error,
        }
    }
}

/// The error from [`Atomix::save_unreported`].
#[doc(hidden)]
#[derive(Debug)]
pub struct NotSaved {
    /// The error that [`Atomix::save_backup`] returns.
    pub error: Error,
    /// Whether the file didn't fit on its disk or within the user's disk quota.
    pub is_disk_full: bool,
}

/// A guard that removes a draft when the future that writes it is dropped.
///
/// Dropping the future's own reference to the draft isn't enough, because a thread that is blocked on the
/// disk may hold another one.
struct Discard(Arc<LockedFile>);

impl Drop for Discard {
    fn drop(&mut self) {
        self.0.remove();
    }
}

/// # Backups
impl Atomix {
    /// Writes a backup of the cluster's state to a file, while the cluster keeps serving requests.
    ///
    /// The backup includes every write that was acknowledged before the call, and [`Saved::index`] returns
    /// the index of its last log entry. Use [`restore`](crate::restore) to create a new cluster from the
    /// file.
    ///
    /// An existing file is replaced only after the new backup has been synced to disk and verified. It is
    /// safe for several calls or processes to write to the same file concurrently. If the existing file might
    /// be the only copy of its data, it is kept under another name, which [`Saved::set_aside`] returns.
    ///
    /// A new file is readable only by its owner. An existing file keeps its owner, group and mode, unless
    /// [`Saved::lost_access`] reports that they couldn't be preserved.
    ///
    /// # Errors
    /// Fails if no server sends its state. Returns [`Error::Settings`] if the file can't be written.
    pub async fn save_backup(&self, file: impl AsRef<Path>) -> Result<Saved, Error> {
        let (saved, cluster) = self.save_unreported(file.as_ref()).await.map_err(|failed| failed.error)?;
        self.report_backup(cluster).await;
        Ok(saved)
    }

    /// Saves a backup without recording it as the cluster's latest one, so that you can run additional checks
    /// first.
    ///
    /// Call [`Atomix::report_backup`] once your checks have passed.
    #[doc(hidden)]
    pub async fn save_unreported(&self, file: &Path) -> Result<(Saved, ClusterId), NotSaved> {
        self.save(file).await.map_err(|fault| match fault {
            Fault::Output(error) => {
                let explained = io::Error::other(files::explained(&error, file, Need::Replace));
                NotSaved {
                    error: Fault::Output(explained).into_error(file.display()),
                    is_disk_full: matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded),
                }
            }
            fault => NotSaved { error: fault.into_error(file.display()), is_disk_full: false },
        })
    }

    /// Writes a backup of the cluster's state to a stream, such as a compressor, and returns the index of the
    /// backup's last log entry.
    ///
    /// The stream is allowed to block, and it is flushed at the end. To write to a file, use
    /// [`Atomix::save_backup`] instead.
    ///
    /// # Errors
    /// Fails if no server sends its complete state. Returns [`Error::Settings`] if the stream can't be
    /// written. After an error, whatever the stream received isn't a valid backup, and
    /// [`verify`](super::verify) rejects it.
    pub async fn back_up_to(&self, stream: impl Write + Send + 'static) -> Result<Index, Error> {
        let (index, cluster) = self.stream_unreported(stream).await?;
        self.report_backup(cluster).await;
        Ok(index)
    }

    /// Writes a backup to a stream without recording it as the cluster's latest one.
    ///
    /// In every other respect, this method behaves like [`Atomix::back_up_to`].
    #[doc(hidden)]
    pub async fn stream_unreported(
        &self,
        stream: impl Write + Send + 'static,
    ) -> Result<(Index, ClusterId), Error> {
        let written = async {
            let through = self.acknowledged().await.map_err(Fault::Cluster)?;
            let servers = self.options_and_transport().0.with_present_members().servers;
            let (server, backup) = self.begin(&mut servers.iter(), through).await?;
            let cluster = backup.meta.configuration.cluster;
            Ok::<_, Fault>((copy(backup, server, stream).await?, cluster))
        };
        written.await.map_err(|fault| fault.into_error("the backup"))
    }

    async fn save(&self, file: &Path) -> Result<(Saved, ClusterId), Fault> {
        let (options, transport) = self.options_and_transport();
        let path = file.to_owned();
        let limit = options.connect_timeout;
        // Read the existing backup's header before querying the cluster, so that the new backup is at least
        // as recent. If the existing backup still turns out to be ahead, it must come from a different
        // history of the cluster.
        let target = Arc::new(blocking(move || Target::new(&path, limit)).await?);
        let through = self.acknowledged().await.map_err(Fault::Cluster)?;
        let mut listed = Vec::new();
        for server in &options.with_present_members().servers {
            // A host name can resolve to several servers, and each new connection goes to the next of them.
            // Try such an address as many times as a cluster can have voters.
            let times = if transport.is_shared(server.as_str()).await { limits::VOTERS } else { 1 };
            listed.extend(std::iter::repeat_n(server.clone(), times));
        }
        let mut servers = listed.iter();
        let mut first_fault = None;
        loop {
            let (server, backup) = match self.begin(&mut servers, through).await {
                Ok(begun) => begun,
                Err(fault) => return Err(first_fault.unwrap_or(fault)),
            };
            let drafting = target.clone();
            let target = target.clone();
            let draft = Arc::new(blocking(move || drafting.draft()).await?);
            let _discard = Discard(draft.clone());
            let cluster = backup.meta.configuration.cluster;
            match copy(backup, server, draft.file.try_clone()?).await {
                Ok(_) => return Ok((blocking(move || target.publish(&draft)).await?, cluster)),
                Err(Fault::Server(_)) if servers.len() > 0 => {}
                // Give the last server a second attempt. If its snapshot was corrupt, it will now take a new
                // one.
                Err(fault @ Fault::Server(_)) if first_fault.is_none() => {
                    first_fault = Some(fault);
                    servers = std::slice::from_ref(server).iter();
                }
                Err(fault) => return Err(fault),
            }
        }
    }

    /// Tells the cluster that a backup just completed, which resets the reported age of its latest backup.
    ///
    /// A failure is only logged, because it doesn't affect the backup itself.
    #[doc(hidden)]
    pub async fn report_backup(&self, cluster: ClusterId) {
        let (options, transport) = self.options_and_transport();
        let options = options.with_present_members();
        let report_timeout = options.connect_timeout.min(REPORT_TIMEOUT);
        if let Err(error) =
            atomix_client::report_backup(transport, &options.servers, cluster, report_timeout).await
        {
            tracing::warn!(%error,
                "the backup is complete, but the cluster couldn't record it, so the reported age of the \
                 last backup will be out of date");
        }
    }

    /// Returns an entry number that covers every write acknowledged so far. The response to any
    /// linearizable query carries such a number.
    async fn acknowledged(&self) -> Result<Index, Error> {
        let exists = Envelope::Exists("/".into());
        let query = self.session().await?.query(exists.encode(), Consistency::Linearizable);
        Ok(query.await.map_err(ResourceError::from)?.index)
    }

    /// Tries the servers in order, and starts a download from the first one that can send a snapshot that
    /// includes the entry with the number `through`.
    async fn begin<'a>(
        &self,
        servers: &mut std::slice::Iter<'a, Address>,
        through: Index,
    ) -> Result<(&'a Address, Backup), Fault> {
        let (options, transport) = self.options_and_transport();
        // An outdated address may now belong to a server of another cluster, so check each snapshot's cluster
        // ID.
        let cluster = self.session().await.map_err(Fault::Cluster)?.cluster().or(options.cluster);
        let is_ours = |meta: &SnapshotMeta| cluster.is_none_or(|ours| ours == meta.configuration.cluster);
        let mut refused = ClientError::Settings("no server address was given".into());
        for server in servers {
            refused = match Backup::begin(transport.clone(), server, through, options.connect_timeout).await {
                Ok(backup) if is_ours(&backup.meta) => return Ok((server, backup)),
                Ok(_) => failure_of(server, "the server belongs to another cluster"),
                Err(error) => error,
            };
        }
        Err(Fault::Server(refused))
    }
}

/// Downloads a server's snapshot and writes it to `out` as a backup. Returns the index of the backup's last
/// log entry.
async fn copy(
    mut backup: Backup,
    server: &Address,
    mut out: impl Write + Send + 'static,
) -> Result<Index, Fault> {
    let (parts, mut waiting) = mpsc::channel::<Bytes>(MAX_QUEUED_CHUNKS);
    let mut unwritten = Some((backup.meta.clone(), SystemTime::now()));
    let write = blocking(move || {
        while let Some(part) = waiting.blocking_recv() {
            if let Some((meta, time)) = unwritten.take() {
                out.write_all(&format::header(&meta, &part, time))?;
            }
            out.write_all(&part)?;
        }
        // Write the header even if the server failed before its first chunk, so that readers report a
        // truncated backup instead of an empty file.
        if let Some((meta, time)) = unwritten {
            out.write_all(&format::header(&meta, &[], time))?;
        }
        out.flush()
    });
    let read = async move {
        let mut size = 0;
        let mut checksum = 0;
        while let Some(part) = backup.next().await? {
            size += part.len() as u64;
            checksum = crc32c::crc32c_append(checksum, &part);
            if size >= backup.meta.size && (size, checksum) != (backup.meta.size, backup.meta.checksum) {
                return Err(failure_of(server, "the downloaded backup has the wrong size or checksum"));
            }
            // Sending fails only if the writer stopped with an error, which is returned below.
            if parts.send(part).await.is_err() {
                break;
            }
        }
        Ok(backup.meta.last.index)
    };
    let (written, read) = tokio::join!(write, read);
    written?;
    read.map_err(Fault::Server)
}

fn failure_of(server: &Address, reason: &str) -> ClientError {
    ClientError::Unreachable { tried: vec![server.clone()], reason: reason.into() }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}
