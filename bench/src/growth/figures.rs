//! The figures of `bench growth`, their ratios against the targets, and the final table.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    report::{Better, Threshold, print_median},
    turns::short,
};

/// A measured server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Before,
    Chatd,
    Postgres,
    PostgresInboxes,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Before => "before",
            Self::Chatd => "chatd",
            Self::Postgres => "PostgreSQL",
            Self::PostgresInboxes => "PostgreSQL with inboxes",
        })
    }
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Figure {
    SegmentFiles,
    Stored,
    SendCpu,
    SendCpuAtEnd,
    MergeThreadCpu,
    FlushThreadCpu,
    ShardThreadCpu,
    SendRate,
    Retried,
    CompactionWait,
    Backlog,
    Merged,
    WriteAmplification,
    DirtiedAmplification,
    RssAnon,
    RssAnonPeak,
    ListTime,
    ListCpu,
    HistoryTime,
    HistoryCpu,
    HistoryEvents,
    PageTime,
    PageCpu,
    CachedPageTime,
    CachedPageCpu,
    Restart,
}

impl Figure {
    const fn name_and_unit(self) -> (&'static str, &'static str) {
        match self {
            Self::SegmentFiles => ("segment files", ""),
            Self::Stored => ("size of the segments", "MiB"),
            Self::SendCpu => ("CPU a send, compaction included", "µs"),
            Self::SendCpuAtEnd => ("CPU a send in the last tenth", "µs"),
            Self::MergeThreadCpu => ("CPU a send of the busiest compaction thread", "µs"),
            Self::FlushThreadCpu => ("CPU a send of the busiest flush thread", "µs"),
            Self::ShardThreadCpu => ("CPU a send of the busiest shard thread", "µs"),
            Self::SendRate => ("sends a second", "1/s"),
            Self::Retried => ("sends refused and retried", ""),
            Self::CompactionWait => ("compaction after the last send", "s"),
            Self::Backlog => ("compaction backlog left", "MiB"),
            Self::Merged => ("written by merges since the last size", "MiB"),
            Self::WriteAmplification => ("bytes written per byte stored", "×"),
            Self::DirtiedAmplification => ("page cache dirtied per byte stored", "×"),
            Self::RssAnon => ("RssAnon", "MiB"),
            Self::RssAnonPeak => ("RssAnon, peak", "MiB"),
            Self::ListTime => ("conversation list", "ms"),
            Self::ListCpu => ("conversation list, CPU", "µs"),
            Self::HistoryTime => ("history page", "ms"),
            Self::HistoryCpu => ("history page, CPU", "µs"),
            Self::HistoryEvents => ("history page, events", ""),
            Self::PageTime => ("page of 50", "ms"),
            Self::PageCpu => ("page of 50, CPU", "µs"),
            Self::CachedPageTime => ("page of 50 read again", "ms"),
            Self::CachedPageCpu => ("page of 50 read again, CPU", "µs"),
            Self::Restart => ("ready after kill -9", "s"),
        }
    }
}

/// Upper limits at every later size, as multiples of the figure at the first size.
const AGAINST_FIRST_SIZE: &[(Figure, f64)] = &[
    (Figure::SendCpu, 1.25),
    (Figure::RssAnon, 1.2),
    (Figure::ListTime, 1.5),
    (Figure::HistoryTime, 1.5),
    (Figure::PageTime, 1.5),
    (Figure::Restart, 1.5),
];
/// Limits as multiples of another side's figure at the same size.
const AGAINST_OTHERS: &[(Side, Figure, Better, f64)] = &[
    (Side::Before, Figure::ListTime, Better::Lower, 0.2),
    (Side::Postgres, Figure::SendRate, Better::Higher, 5.0),
    (Side::PostgresInboxes, Figure::SendRate, Better::Higher, 2.0),
    (Side::Postgres, Figure::PageCpu, Better::Lower, 0.5),
    (Side::Postgres, Figure::CachedPageCpu, Better::Lower, 0.5),
];
const MAX_WRITE_AMPLIFICATION: f64 = 6.0;

/// A side at a size.
type Column = (Side, u64);

/// Everything that has been measured so far.
pub(super) struct Figures {
    first_size: u64,
    values: BTreeMap<(Figure, Column), f64>,
}

impl Figures {
    pub(super) const fn new(first_size: u64) -> Self {
        Self {
            first_size,
            values: BTreeMap::new(),
        }
    }

    /// Records and prints figures, and prints the targets that they complete.
    pub(super) fn add(&mut self, side: Side, size: u64, figures: Vec<(Figure, f64)>) {
        let known: BTreeSet<_> = self.targets().into_iter().map(|it| it.0.name).collect();
        for (figure, value) in figures {
            let (name, unit) = figure.name_and_unit();
            print_median(&format!("{}: {name}", label((side, size))), unit, &[value]);
            self.values.insert((figure, (side, size)), value);
        }
        for (bar, value) in self.targets() {
            if !known.contains(&bar.name) {
                bar.print(&[value]);
            }
        }
    }

    /// Each target whose figures are known, with its measured value.
    fn targets(&self) -> Vec<(Threshold, f64)> {
        let mut targets = Vec::new();
        for (&(figure, column @ (side, size)), &value) in &self.values {
            if side != Side::Chatd {
                continue;
            }
            let name = format!("{}: {}", label(column), figure.name_and_unit().0);
            if figure == Figure::WriteAmplification {
                targets.push((
                    bar(name.clone(), Better::Lower, MAX_WRITE_AMPLIFICATION),
                    value,
                ));
            }
            let first = (Side::Chatd, self.first_size);
            let grown = AGAINST_FIRST_SIZE.iter().filter(|_| column != first);
            let grown = grown.map(|&(of, limit)| (first, of, Better::Lower, limit));
            let others = AGAINST_OTHERS.iter();
            let others =
                others.map(|&(other, of, better, limit)| ((other, size), of, better, limit));
            for (base, of, better, limit) in grown.chain(others) {
                if let Some(base_value) = self.values.get(&(of, base)).filter(|_| of == figure) {
                    let name = format!("{name}, against {}", label(base));
                    targets.push((bar(name, better, limit), value / base_value));
                }
            }
        }
        targets
    }

    /// The figures and the targets as two Markdown tables.
    pub(super) fn table(&self) -> String {
        let columns: BTreeSet<_> = self.values.keys().map(|(_, column)| *column).collect();
        let figures: BTreeSet<_> = self.values.keys().map(|(figure, _)| *figure).collect();
        let labels: Vec<_> = columns.iter().copied().map(label).collect();
        let mut lines = vec![
            format!("| figure | unit | {} |", labels.join(" | ")),
            format!("{}|", "| --- ".repeat(columns.len() + 2)),
        ];
        for figure in figures {
            let (name, unit) = figure.name_and_unit();
            let values = columns.iter().map(|it| self.values.get(&(figure, *it)));
            let cells = values.map(|value| value.copied().map(short).unwrap_or_default());
            let cells = cells.collect::<Vec<_>>().join(" | ");
            lines.push(format!("| {name} | {unit} | {cells} |"));
        }
        lines.push("\n| ratio | measured | target | |\n| --- | --- | --- | --- |".to_owned());
        for (target, value) in self.targets() {
            let (sign, is_met) = match target.better {
                Better::Lower => ('≤', value <= target.bar),
                Better::Higher => ('≥', value >= target.bar),
            };
            let verdict = if is_met { "met" } else { "**missed**" };
            let Threshold { name, bar, .. } = target;
            lines.push(format!(
                "| {name} | {value:.2} × | {sign} {bar} × | {verdict} |"
            ));
        }
        lines.join("\n") + "\n"
    }
}

const fn bar(name: String, better: Better, limit: f64) -> Threshold {
    Threshold {
        name,
        unit: "×",
        better,
        bar: limit,
        goal: limit,
    }
}

fn label((side, size): Column) -> String {
    format!("{side} at {}M", size as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_ratio_uses_the_first_size_or_the_other_side_at_the_same_size() {
        let mut figures = Figures::new(1_000_000);
        let list = |ms| (Figure::ListTime, ms);
        let rate = |sends| (Figure::SendRate, sends);
        figures.add(Side::Before, 1_000_000, vec![list(10.0)]);
        figures.add(Side::Chatd, 1_000_000, vec![list(1.0), rate(9e4)]);
        figures.add(Side::Chatd, 10_000_000, vec![list(2.0), rate(6e4)]);
        figures.add(Side::Postgres, 10_000_000, vec![rate(1e4)]);
        let table = figures.table();
        let ratios: Vec<_> = table.lines().filter(|it| it.contains("against")).collect();
        let expected = [
            "| chatd at 10M: sends a second, against PostgreSQL at 10M | 6.00 × | ≥ 5 × | met |",
            "| chatd at 1M: conversation list, against before at 1M | 0.10 × | ≤ 0.2 × | met |",
            "| chatd at 10M: conversation list, against chatd at 1M | 2.00 × | ≤ 1.5 × | **missed** |",
        ];
        assert_eq!(ratios, expected);
    }
}
