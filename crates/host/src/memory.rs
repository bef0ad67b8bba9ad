//! Reads the process's memory limit and the machine's memory, and releases unused memory to the operating system.

use std::path::Path;

/// Limits of this size or more mean "unlimited", which cgroup v1 reports as a number close to 2^63.
const UNLIMITED: u64 = 1 << 62;

/// Returns the lowest memory limit among this process's cgroup and its ancestors. `read` returns the contents
/// of a file.
///
/// `memory.high` counts as a limit, because the kernel slows a process down to a crawl above it.
pub(crate) fn limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|controller| controller == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes", "memory.stat"])
        } else {
            return None;
        };
        // Try every ancestor, including the root. Inside a container, the cgroup's path may be the one that
        // the host uses, even though the container has that cgroup mounted at the root.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let paths =
            groups.flat_map(|group| files.iter().map(move |file| Path::new(root).join(group).join(file)));
        let texts = paths.filter_map(|path| read(&path));
        texts.filter_map(|text| limit_in(&text)).min()
    };
    groups.lines().filter_map(limit_of).min().filter(|bytes| *bytes < UNLIMITED)
}

/// Parses a file that contains only a limit, or cgroup v1's `memory.stat`. That file includes the limits of
/// ancestors that a container can't see.
fn limit_in(text: &str) -> Option<u64> {
    let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

/// Returns the bytes in a field of a file in `/proc`, such as `MemTotal:` in `/proc/meminfo`.
pub(crate) fn proc_field(path: &str, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// Releases free heap pages to the operating system. On its own, glibc only releases those at the top of a
/// heap.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "the standard library has no function for trimming the heap")]
pub(crate) fn release() {
    // SAFETY: This is the signature in glibc's `malloc.h`. The function accepts any number, locks each arena
    // itself, and touches no allocated block.
    unsafe extern "C" {
        safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
    }
    malloc_trim(0);
}

/// Does nothing, because `malloc_trim` is specific to glibc.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub(crate) fn release() {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_group_and_its_parents_counts() {
        let (v1, stat) = ("memory/memory.limit_in_bytes", "memory/memory.stat");
        for (groups, files, expected) in [
            ("0::/\n", &[("memory.max", "1000\n")][..], Some(1_000)),
            ("0::/\n", &[("memory.max", "max\n")], None),
            ("0::/a\n", &[("a/memory.max", "max"), ("a/memory.high", "700")], Some(700)),
            ("0::/a\n", &[("memory.max", "600"), ("a/memory.high", "700")], Some(600)),
            ("0::/a/b:c\n", &[("a/b:c/memory.max", "900"), ("a/memory.max", "2000")], Some(900)),
            ("0::/a/b\n", &[("a/b/memory.max", "max"), ("a/memory.max", "2000")], Some(2_000)),
            ("5:cpu:/\n4:memory:/docker/1f\n0::/\n", &[(v1, "3000\n")], Some(3_000)),
            ("4:memory:/\n", &[(v1, "9223372036854771712\n")], None),
            ("4:memory:/a\n", &[(v1, "3000"), (stat, "rss 5\nhierarchical_memory_limit 800\n")], Some(800)),
            ("4:memory:/\n", &[(stat, "rss 5\nhierarchical_memory_limit 9223372036854771712\n")], None),
            ("", &[("memory.max", "1000")], None),
        ] {
            let read = |path: &Path| match path.strip_prefix("/sys/fs/cgroup") {
                Ok(name) => {
                    files.iter().find(|(file, _)| name == Path::new(file)).map(|(_, text)| (*text).into())
                }
                Err(_) => Some(groups.to_owned()),
            };
            assert_eq!(limit(&read), expected, "{groups:?} {files:?}");
        }
    }
}
