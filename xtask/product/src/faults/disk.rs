//! Creates a temporary ext4 file system, backed by a file, for the duration of one task.
//!
//! A child process, called the *keeper*, cleans up no matter how the task exits. The keeper waits for the
//! task's end of a pipe to close, and then unmounts the file system and removes its files.

use std::fs;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

use crate::command::output;
use crate::task::{Context as _, Result};

/// `EXT4_IOC_SHUTDOWN`: nothing reaches the disk any more, as if its power was cut.
const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
/// Size of the file system that shows whether this machine can run the tasks.
const TRIED_MEGABYTES: u64 = 16;
/// Longest wait for a file system that is still in use.
const BUSY: Duration = Duration::from_secs(10);

/// State of the file system's journal when the power is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Journal {
    /// The part of the journal that is in memory is lost too.
    Lost = 2,
    /// The journal was written just before. Names and lengths of files may be there without their contents.
    Written = 1,
}

/// A file system.
#[derive(Debug)]
pub(super) struct Disk {
    root: PathBuf,
    keeper: Child,
}

impl Disk {
    /// Checks that this machine can make a file system and cut its power. Tries it with an unused one.
    pub(super) fn probe() -> Result<()> {
        ensure!(rustix::process::geteuid().is_root(), "needs root, to mount a file system");
        for tool in ["mkfs.ext4", "mount", "umount", "filefrag"] {
            Command::new(tool).arg("-V").output().context(format!("needs {tool}"))?;
        }
        let disk = Disk::make(TRIED_MEGABYTES).context("needs a loop device")?;
        disk.cut(Journal::Lost)?;
        disk.unmount()?;
        disk.mount("defaults")
    }

    /// Makes a file system and mounts it. Its file is in memory if this machine has a file system in memory.
    pub(super) fn make(megabytes: u64) -> Result<Self> {
        let memory = Path::new("/dev/shm");
        let place = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let root = tempfile::Builder::new().prefix("atomix-disk-").tempdir_in(place)?.keep();
        let keeper = Command::new("sh")
            .args(["-c", "cat; umount -l \"$0/mounted\" 2>/dev/null; rm -rf \"$0\""])
            .arg(&root)
            .stdin(Stdio::piped())
            // Ctrl-C in a terminal is meant for the owner alone.
            .process_group(0)
            .spawn()?;
        let disk = Disk { root, keeper };
        fs::create_dir(disk.mounted())?;
        fs::File::create(disk.image())?.set_len(megabytes << 20)?;
        output(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(disk.image()))?;
        disk.mount("defaults")?;
        Ok(disk)
    }

    /// Returns the folder where it is mounted.
    pub(super) fn mounted(&self) -> PathBuf {
        self.root.join("mounted")
    }

    fn image(&self) -> PathBuf {
        self.root.join("image")
    }

    /// Mounts it, which replays its journal. The loop device disappears when it is unmounted.
    pub(super) fn mount(&self, options: &str) -> Result<()> {
        let options = format!("loop,noatime,{options}");
        let mut mount = Command::new("mount");
        output(mount.args(["-t", "ext4", "-o", &options]).arg(self.image()).arg(self.mounted())).map(drop)
    }

    /// Cuts its power. What was not synced may be lost, and all calls fail from now on.
    pub(super) fn cut(&self, journal: Journal) -> Result<()> {
        let folder = fs::File::open(self.mounted())?;
        // Sound: the call reads one `u32`, and it is only made on a file system that this process mounted.
        #[expect(unsafe_code, reason = "there is no other way to cut a file system's power")]
        let cut = unsafe { ioctl(&folder, Setter::<SHUTDOWN, u32>::new(journal as u32)) };
        cut.context("the file system can't be shut down")
    }

    /// Writes to the disk itself, which must not be mounted.
    pub(super) fn put(&self, at: u64, bytes: &[u8]) -> Result<()> {
        Ok(fs::OpenOptions::new().write(true).open(self.image())?.write_all_at(bytes, at)?)
    }

    /// Unmounts it. Waits while a process still uses it.
    pub(super) fn unmount(&self) -> Result<()> {
        let begin = Instant::now();
        loop {
            match output(Command::new("umount").arg(self.mounted())) {
                Err(problem) if begin.elapsed() > BUSY => return Err(problem),
                Err(_) => std::thread::sleep(Duration::from_millis(10)),
                Ok(_) => return Ok(()),
            }
        }
    }
}

impl Drop for Disk {
    /// Lets the keeper clean up, and waits for that.
    fn drop(&mut self) {
        // Waiting closes the keeper's standard input.
        let _ = self.keeper.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_call_is_the_one_of_the_kernel() {
        assert_eq!(SHUTDOWN, 0x8004_587d);
    }
}
