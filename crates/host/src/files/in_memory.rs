//! Detects file systems that lose their contents at a reboot.

use std::path::Path;

/// Returns the name of the file system on which `path` is or would be created, if it is kept in memory.
#[cfg(target_os = "linux")]
#[must_use]
pub fn memory_file_system(path: &Path) -> Option<&'static str> {
    // The magic numbers from `linux/magic.h`. The kernel's field is signed on some architectures.
    const IN_MEMORY: [(u32, &str); 2] = [(0x0102_1994, "tmpfs"), (0x8584_58f6, "ramfs")];
    let path = std::path::absolute(path).ok()?;
    // A directory that doesn't exist yet will be created on the file system of its nearest existing ancestor.
    let existing = path.ancestors().find(|ancestor| !matches!(ancestor.try_exists(), Ok(false)))?;
    let magic = i128::from(rustix::fs::statfs(existing).ok()?.f_type) & i128::from(u32::MAX);
    IN_MEMORY.into_iter().find(|(known, _)| i128::from(*known) == magic).map(|(_, name)| name)
}

/// Returns `None`, because only Linux has the file systems that this function recognizes.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn memory_file_system(_path: &Path) -> Option<&'static str> {
    None
}
