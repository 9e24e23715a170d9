//! The Linux implementation.

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::fs::{Advice, fadvise};
use rustix::process::{Signal, set_parent_process_death_signal};
use socket2::SockRef;

use crate::ProcessState;

/// Returns the number that follows `name` in a file such as `/proc/meminfo`.
fn read_field(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse().ok()
}

/// Returns the lowest memory limit of the process's cgroup (for example, that of a systemd service) and its
/// ancestors.
fn cgroup_memory_limit(root: &Path, memberships: &str) -> Option<u64> {
    let read_limit = |(controller, file): (&str, &str)| {
        let own_path = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        });

        // In a container, the process's cgroup is the root of the hierarchy.
        let hierarchy = root.join(controller);
        let own_group = hierarchy.join(own_path.unwrap_or_default());
        let groups = own_group.ancestors().take_while(|group| group.starts_with(&hierarchy));
        groups.filter_map(|group| fs::read_to_string(group.join(file)).ok()?.trim().parse::<u64>().ok()).min()
    };

    // Version 2 has a single hierarchy, and version 1 has one for each controller.
    [("", "memory.max"), ("memory", "memory.limit_in_bytes")].into_iter().filter_map(read_limit).min()
}

/// Returns the lower of the machine's memory and this process's cgroup limit.
#[must_use]
pub fn total_memory_bytes() -> Option<u64> {
    let machine = read_field("/proc/meminfo", "MemTotal:").map(|kib| kib * 1024);
    let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    machine.into_iter().chain(cgroup_memory_limit(Path::new("/sys/fs/cgroup"), &memberships)).min()
}

/// Returns the resident memory of this process.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    read_field("/proc/self/status", "VmRSS:").map(|kib| kib * 1024)
}

/// Returns the number of threads of this process.
#[must_use]
pub fn thread_count() -> Option<u64> {
    read_field("/proc/self/status", "Threads:")
}

/// Returns the number of open file descriptors of this process.
#[must_use]
pub fn open_file_count() -> Option<u64> {
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

/// Returns the state of a process.
#[must_use]
pub fn process_state(pid: u32) -> ProcessState {
    let read_code = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        // The state follows the command name, which may itself contain parentheses.
        stat.rsplit_once(") ")?.1.chars().next()
    };

    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let codes: String = threads.filter_map(read_code).collect();
    ProcessState::from_codes(&codes)
}

/// Kills this process when its current parent exits.
///
/// # Errors
/// Fails if the kernel rejects the request.
pub fn exit_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Disables transparent huge pages for this process. If they are on by default, even a short-lived
/// buffer makes the kernel clear 2 MiB. With huge pages enabled, creating a series took three times as long
/// and a process used three times the memory.
pub fn disable_huge_pages() {
    // A kernel without this switch has no transparent huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Advises the kernel to read a range of a file into the page cache.
pub fn prefetch(file: &File, offset: u64, bytes: u64) {
    let _ = fadvise(file, offset, NonZeroU64::new(bytes), Advice::WillNeed);
}

/// Limits the unsent data that the kernel buffers for a TCP socket, if the kernel supports that.
pub fn limit_unsent_bytes(socket: BorrowedFd<'_>, bytes: u32) {
    let _ = SockRef::from(&socket).set_tcp_notsent_lowat(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_lowest_limit_of_both_cgroup_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("slice/memory.max", "100"),
            ("slice/unit/memory.max", "max"),
            ("memory/memory.limit_in_bytes", "300"),
            ("memory/pod/memory.limit_in_bytes", "200"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{limit}\n")).unwrap();
        }

        for (memberships, expected) in [
            ("0::/slice/unit", 100),
            ("5:cpu,cpuacct:/slice\n4:memory:/pod\n0::/", 200),
            ("4:memory:/docker/abc", 300),
        ] {
            assert_eq!(cgroup_memory_limit(root.path(), memberships), Some(expected), "{memberships}");
        }
    }
}
