//! Finds how much memory this process may use: the machine's, or a lower cgroup limit.
//!
//! `/proc/self/cgroup` names the process's cgroup in each hierarchy, and `/proc/self/mountinfo`
//! says where that hierarchy, or a subtree of it, is mounted. A limit on any ancestor applies too.
//! In cgroup v2, an ancestor above the mounted subtree cannot be read.

use std::{
    fs,
    path::{Component, Path, PathBuf},
};

#[derive(Clone, Copy)]
enum Version {
    V1,
    V2,
}

/// The limit in bytes; `None` if the system reports none.
pub(crate) fn bytes() -> Option<u64> {
    lowest_limit(Path::new("/"))
}

/// Whether a cgroup allows less than the machine has.
pub(crate) fn is_limited() -> bool {
    bytes() != machine_bytes(Path::new("/"))
}

fn machine_bytes(root: &Path) -> Option<u64> {
    Some(field(&read(&root.join("proc/meminfo")), "MemTotal:")? * 1_024)
}

/// The lowest of the machine's memory and the cgroup limits. `root` holds `proc` and the cgroup mounts.
fn lowest_limit(root: &Path) -> Option<u64> {
    let cgroups = read(&root.join("proc/self/cgroup"));
    let mounts = read(&root.join("proc/self/mountinfo"));

    let mut limits: Vec<u64> = machine_bytes(root).into_iter().collect();
    for (version, mounted_cgroup, mount_point) in mounts.lines().filter_map(memory_mount) {
        let top = root.join(mount_point.strip_prefix("/").unwrap_or(&mount_point));
        let own = own_cgroup(&cgroups, version);
        let Some(below) = own.and_then(|own| own.strip_prefix(&mounted_cgroup).ok()) else {
            continue;
        };
        // The kernel writes `..` for a cgroup outside the process's cgroup namespace.
        if below.components().any(|part| part == Component::ParentDir) {
            continue;
        }
        let directories = below.ancestors().map(|path| top.join(path));
        limits.extend(directories.filter_map(|directory| limit(&directory, version)));
    }
    limits.into_iter().min()
}

/// Reads a cgroup's limit. Without one, v2 says `max` and v1 a number far above any machine's memory.
fn limit(directory: &Path, version: Version) -> Option<u64> {
    let number = |name| read(&directory.join(name)).trim().parse().ok();
    match version {
        Version::V2 => number("memory.max"),
        Version::V1 => {
            // This figure includes the ancestors that a container does not see.
            let stat = read(&directory.join("memory.stat"));
            let inherited = field(&stat, "hierarchical_memory_limit");
            let own = number("memory.limit_in_bytes");
            own.into_iter().chain(inherited).min()
        }
    }
}

/// Finds this process's cgroup. Lines of `/proc/self/cgroup` are `id:controllers:path`, without controllers in v2.
fn own_cgroup(cgroups: &str, version: Version) -> Option<&Path> {
    cgroups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let matches = match version {
            Version::V1 => names_memory(controllers),
            Version::V2 => controllers.is_empty(),
        };
        matches.then_some(Path::new(path))
    })
}

/// The mounted cgroup and the mount point, if this line of `mountinfo` can hold memory limits.
fn memory_mount(line: &str) -> Option<(Version, PathBuf, PathBuf)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let mut file_system = file_system.split(' ');
    let version = match (file_system.next()?, file_system.nth(1)?) {
        ("cgroup2", _) => Version::V2,
        ("cgroup", options) if names_memory(options) => Version::V1,
        _ => return None,
    };
    let mut paths = mount.split(' ').skip(3).map(unescape);
    Some((version, paths.next()?, paths.next()?))
}

/// Decodes the four characters that `mountinfo` writes in octal. Names of systemd units contain backslashes.
fn unescape(path: &str) -> PathBuf {
    let escapes = [
        (r"\040", " "),
        (r"\011", "\t"),
        (r"\012", "\n"),
        (r"\134", r"\"),
    ];
    let replace = |path: String, (octal, character)| path.replace(octal, character);
    escapes.into_iter().fold(path.to_owned(), replace).into()
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// The number that follows `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Reads a file lossily, because other mounts may have names that are not UTF-8. A missing file reads as empty.
fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The percentage of the memory limit at which all requests are refused. The rest is for the kernel's own memory and
/// for the flushes that free some.
pub(crate) const EXHAUSTED_PERCENT: u64 = 85;

/// Says how much memory the node needs, while a shard cannot apply its log within the present limit.
pub(crate) fn describe_missing(memory: &chatd_core::runtime::MemoryUse) -> Option<String> {
    let needed = memory.missing_bytes()?.saturating_add(bytes()?);
    Some(format!(
        "a shard waits for memory to apply oversized log entries: if this persists, start the node once with a memory limit of {} MiB, and lower it again when the node is ready",
        (needed / EXHAUSTED_PERCENT * 100).div_ceil(1 << 20)
    ))
}

/// The memory budget for a value of `edge.memory_bytes`: 0 means three quarters of the memory limit. A value
/// above a cgroup's limit counts as 0, because the node would otherwise refuse everything at once.
pub(crate) fn memory_budget_bytes(setting: u64) -> u64 {
    let limit = bytes();
    if setting == 0 || is_limited() && limit.is_some_and(|it| setting > it) {
        limit.map_or(u64::MAX, |bytes| bytes / 4 * 3)
    } else {
        setting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE_BYTES: u64 = 1_024_000;
    const V1_UNLIMITED: &str = "9223372036854771712\n";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";
    const V1: &str = "cgroup cgroup rw,memory";

    /// The limit with `mounted_cgroup` mounted at `/cg`, which holds `files`.
    fn found(cgroups: &str, (mounted_cgroup, kind): (&str, &str), files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/meminfo", "MemTotal:    1000 kB\nMemFree:  1 kB\n");
        write("proc/self/cgroup", cgroups);
        let mounts = format!(
            "27 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             40 27 0:36 {mounted_cgroup} /cg rw,nosuid shared:9 - {kind}\n"
        );
        write("proc/self/mountinfo", &mounts);
        for (path, text) in files {
            write(&format!("cg/{path}"), text);
        }
        lowest_limit(root.path()).unwrap()
    }

    #[test]
    fn v2_inside_a_cgroup_namespace_has_its_limit_at_the_mount_point() {
        let with = |limit| found("0::/\n", ("/", V2), &[("memory.max", limit)]);
        assert_eq!(with("4096\n"), 4_096);
        assert_eq!(with("max\n"), MACHINE_BYTES);
        assert_eq!(with("99999999\n"), MACHINE_BYTES);
    }

    #[test]
    fn v2_outside_a_namespace_takes_the_lowest_limit_of_the_ancestors() {
        let files = [
            ("pods/memory.max", "9000\n"),
            ("pods/a/memory.max", "5000\n"),
            ("pods/a/cri:1/memory.max", "max\n"),
            ("pods/b/memory.max", "10\n"),
        ];
        assert_eq!(found("0::/pods/a/cri:1\n", ("/", V2), &files), 5_000);
    }

    #[test]
    fn v1_is_found_below_a_mounted_subtree_with_an_escaped_name() {
        let cgroups = "5:cpu,cpuacct:/x\n4:memory:/a\\x2db/c\n0::/\n";
        let mount = (r"/a\134x2db", V1);
        let files = [
            ("memory.limit_in_bytes", V1_UNLIMITED),
            ("c/memory.limit_in_bytes", "8192\n"),
        ];
        assert_eq!(found(cgroups, mount, &files), 8_192);
        assert_eq!(found(cgroups, mount, &files[..1]), MACHINE_BYTES);
    }

    #[test]
    fn v1_reports_the_limit_of_an_ancestor_that_is_not_mounted() {
        let files = [
            ("memory.limit_in_bytes", V1_UNLIMITED),
            ("memory.stat", "rss 1\nhierarchical_memory_limit 4096\n"),
        ];
        assert_eq!(found("4:memory:/pod/c\n", ("/pod/c", V1), &files), 4_096);
    }

    #[test]
    fn the_limit_of_an_unrelated_cgroup_is_ignored() {
        let files = [("memory.max", "4096\n")];
        assert_eq!(found("0::/a\n", ("/b", V2), &files), MACHINE_BYTES);
        assert_eq!(found("0::/../a\n", ("/", V2), &files), MACHINE_BYTES);
    }
}
