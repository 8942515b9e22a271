//! Reads the resource usage of a server's processes from `/proc`.
//!
//! Known limits: a process's CPU time has a resolution of 10 ms, and the wake-ups of a thread that has
//! exited are not counted.

use std::{collections::BTreeMap, ffi::OsString, fs};

use anyhow::{Context as _, Result, ensure};

/// The resources that some processes have used since they started.
#[derive(Default)]
pub(crate) struct Usage {
    user_seconds: f64,
    kernel_seconds: f64,
    /// Voluntary context switches, by thread.
    wake_ups: BTreeMap<OsString, f64>,
}

/// The resources that one operation used.
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    /// User and kernel.
    pub(crate) cpu_us: f64,
    /// Of the CPU.
    pub(crate) kernel_percent: f64,
    /// Voluntary context switches.
    pub(crate) wake_ups: f64,
}

impl Usage {
    /// Until now.
    ///
    /// # Errors
    /// If the first process is gone.
    pub(crate) fn of(processes: &[u32]) -> Result<Self> {
        let mut usage = Self::default();
        for &process in processes {
            let (user, kernel) = match seconds(process) {
                // Its parent counts what a child took that has ended.
                Err(_) if process != processes[0] => continue,
                other => other?,
            };
            usage.user_seconds += user;
            usage.kernel_seconds += kernel;
            for thread in threads(process) {
                let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
                if let Some(count) = field(&status, "voluntary_ctxt_switches:") {
                    usage.wake_ups.insert(thread.file_name(), count);
                }
            }
        }
        Ok(usage)
    }

    /// What each of `count` pieces of work took since `before`.
    pub(crate) fn each_since(&self, before: &Self, count: u64) -> Cost {
        let kernel = self.kernel_seconds - before.kernel_seconds;
        let cpu = self.user_seconds - before.user_seconds + kernel;
        let grown =
            |(thread, now): (&OsString, &f64)| now - before.wake_ups.get(thread).unwrap_or(&0.0);
        Cost {
            cpu_us: cpu * 1e6 / count as f64,
            kernel_percent: 100.0 * kernel / cpu,
            wake_ups: self.wake_ups.iter().map(grown).sum::<f64>() / count as f64,
        }
    }
}

/// The CPU time of each thread in nanoseconds, for work that is too short for clock ticks.
pub(crate) struct ThreadTimes(BTreeMap<OsString, f64>);

impl ThreadTimes {
    /// Reads the times of the threads that exist now.
    pub(crate) fn of(processes: &[u32]) -> Self {
        Self::named(processes, "")
    }

    /// The same for the threads whose name begins with `prefix`.
    pub(crate) fn named(processes: &[u32], prefix: &str) -> Self {
        let time = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("comm"))
                .ok()?
                .strip_prefix(prefix)?;
            let schedstat = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), field(&schedstat, "")?))
        };
        let threads = processes.iter().copied().flat_map(threads);
        Self(threads.filter_map(time).collect())
    }

    /// Seconds of CPU of the busiest thread since `before`.
    pub(crate) fn most_since(&self, before: &Self) -> f64 {
        let grown = |(thread, now): (&OsString, &f64)| now - before.0.get(thread).unwrap_or(&0.0);
        self.0.iter().map(grown).fold(0.0, f64::max) / 1e9
    }

    /// Seconds of CPU of all threads since `before`.
    ///
    /// # Errors
    /// If the kernel reports no such times.
    pub(crate) fn seconds_since(&self, before: &Self) -> Result<f64> {
        let grown = |(thread, now): (&OsString, &f64)| now - before.0.get(thread).unwrap_or(&0.0);
        let nanoseconds: f64 = self.0.iter().map(grown).sum();
        ensure!(
            nanoseconds > 0.0,
            "/proc/PID/schedstat shows no CPU time: use a kernel with CONFIG_SCHED_INFO"
        );
        Ok(nanoseconds / 1e9)
    }
}

/// Bytes that a process has passed to `write` calls (`wchar`), and bytes of page cache that it has
/// dirtied (`write_bytes`). The second counts a whole folio for the smallest write to it.
///
/// # Errors
/// If the process is gone.
pub(crate) fn written_bytes(process: u32) -> Result<[f64; 2]> {
    let text = fs::read_to_string(format!("/proc/{process}/io"))?;
    let [written, dirtied] =
        ["wchar:", "write_bytes:"].map(|name| field(&text, name).context(name));
    Ok([written?, dirtied?])
}

/// Bytes that a process has fetched from block devices.
///
/// # Errors
/// If the process is gone.
pub(crate) fn read_bytes(process: u32) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{process}/io"))?;
    field(&text, "read_bytes:").context("read_bytes")
}

/// Seconds of CPU of a process and of its children that have ended: user, and kernel.
///
/// # Errors
/// If the process is gone.
pub(crate) fn seconds(process: u32) -> Result<(f64, f64)> {
    let stat = stat(process)?;
    let ticks = stat[11..15].iter().map(|ticks| ticks.parse());
    let ticks: Vec<f64> = ticks.collect::<Result<_, _>>()?;
    let hertz = rustix::param::clock_ticks_per_second() as f64;
    Ok(((ticks[0] + ticks[2]) / hertz, (ticks[1] + ticks[3]) / hertz))
}

/// A line in kB of a file of a process, such as `RssAnon:` of `status`, in bytes.
///
/// # Errors
/// If the process is gone.
pub(crate) fn bytes(process: u32, file: &str, name: &'static str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{process}/{file}"))?;
    Ok(field(&text, name).context(name)? * 1024.0)
}

/// The fields of `stat` after the name, which may hold anything: state, parent, and so on.
///
/// # Errors
/// If the process is gone.
pub(crate) fn stat(process: u32) -> Result<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, rest) = stat.rsplit_once(')').context("stat")?;
    Ok(rest.split_whitespace().map(str::to_owned).collect())
}

fn threads(process: u32) -> impl Iterator<Item = fs::DirEntry> {
    let folder = fs::read_dir(format!("/proc/{process}/task"));
    folder.into_iter().flatten().flatten()
}

fn field(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}
