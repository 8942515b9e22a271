//! The closing tables of a run: its slowest tests, and the wall and CPU time of each job.

use std::{cmp::Reverse, ops::Range, time::Duration};

const SLOWEST_TESTS: usize = 15;

#[derive(Default)]
pub(super) struct Times {
    jobs: Vec<JobTime>,
    tests: Vec<(Reverse<Duration>, String)>,
}

struct JobTime {
    name: String,
    /// Both ends count from the start of the run.
    during: Range<Duration>,
    cpu: Duration,
}

impl Times {
    pub(super) fn add_job(&mut self, name: &str, during: Range<Duration>, cpu: Duration) {
        let name = name.to_owned();
        self.jobs.push(JobTime { name, during, cpu });
        self.jobs.sort_by_key(|job| job.during.start);
    }

    /// Records a line such as `test NAME ... ok <1.250s>`, and ignores any other.
    pub(super) fn add_test(&mut self, line: &str) {
        if let Some((name, rest)) = line.split_once(" ... ok <")
            && let Some(name) = name.strip_prefix("test ")
            && let Some(Ok(seconds)) = rest.strip_suffix("s>").map(str::parse)
            && let Ok(took) = Duration::try_from_secs_f32(seconds)
        {
            self.tests.push((Reverse(took), name.to_owned()));
            self.tests.sort();
            self.tests.truncate(SLOWEST_TESTS);
        }
    }

    pub(super) fn tables(&self, total: Duration) -> String {
        let mut text = "wall (s)  slowest tests\n".to_owned();
        for (Reverse(took), name) in &self.tests {
            text += &format!("{:8}  {name}\n", took.as_secs());
        }
        text += "start (s)  wall (s)  CPU (s)  job\n";
        for JobTime { name, during, cpu } in &self.jobs {
            let start = during.start.as_secs();
            let wall = during.end.saturating_sub(during.start).as_secs();
            text += &format!("{start:9}  {wall:8}  {:7}  {name}\n", cpu.as_secs());
        }
        let cpu = self.jobs.iter().map(|job| job.cpu).sum();
        let [total, cpu] = [total, cpu].map(|it| it.as_secs_f32() / 60.0);
        text + &format!("{total:.1} minutes in all, with {cpu:.1} minutes of CPU")
    }
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn the_tables_list_the_slowest_test_and_the_earliest_job_first() {
        let mut times = Times::default();
        let seconds = Duration::from_secs;
        times.add_job("lint", seconds(20)..seconds(25), seconds(4));
        times.add_job("build", seconds(1)..seconds(90), seconds(116));
        times.add_test("test a ... ok <2.500s>");
        times.add_test("test b ... ok <11.000s>");
        times.add_test("test c ... ok");
        let tables = times.tables(seconds(90));
        let rows = tables.lines().filter(|it| !it.contains("(s)"));
        let rows = rows.map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
        let total = "1.5 minutes in all, with 2.0 minutes of CPU";
        let expected = ["11 b", "2 a", "1 89 116 build", "20 5 4 lint", total];
        assert_eq!(Vec::from_iter(rows), expected);
    }
}
