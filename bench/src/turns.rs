//! Collects figures from interleaved runs of several systems, so that machine noise affects all of them
//! alike.

use std::fmt;

use serde::Serialize;

use crate::report::{Better, median, round};

/// Whose turn it is, through all rounds. Each round begins with another side.
pub(crate) fn order(sides: usize, rounds: usize) -> impl Iterator<Item = usize> {
    (0..rounds).flat_map(move |round| (0..sides).map(move |turn| (round + turn) % sides))
}

/// One measurement of one run.
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) unit: &'static str,
    pub(crate) better: Better,
    /// The target and the stretch target, as multiples of the other side's figure.
    pub(crate) bar: Option<(f64, f64)>,
    value: f64,
}

impl Figure {
    /// A time, a size or a cost.
    pub(crate) fn new(work: &str, what: &str, unit: &'static str, value: f64) -> Self {
        let name = format!("{work}: {what}");
        Self {
            name,
            unit,
            better: Better::Lower,
            bar: None,
            value,
        }
    }

    /// So many a second.
    pub(crate) fn rate(work: &str, what: &str, value: f64) -> Self {
        Self {
            better: Better::Higher,
            ..Self::new(work, what, "1/s", value)
        }
    }

    pub(crate) fn with_threshold(self, bar: Option<(f64, f64)>) -> Self {
        Self { bar, ..self }
    }
}

/// The values of one figure across all runs.
pub(crate) struct Series {
    pub(crate) figure: Figure,
    values: Vec<(usize, f64)>,
}

impl Series {
    /// Adds what a side has measured in a turn.
    pub(crate) fn add(all: &mut Vec<Self>, side: usize, figures: Vec<Figure>) {
        for figure in figures {
            let value = (side, round(figure.value));
            match all.iter_mut().find(|it| it.figure.name == figure.name) {
                Some(series) => series.values.push(value),
                None => all.push(Self {
                    figure,
                    values: vec![value],
                }),
            }
        }
    }

    /// The rounds of a side, if it had any.
    pub(crate) fn of(&self, side: usize) -> Option<Spread> {
        let own = self.values.iter().filter(|(of, _)| *of == side);
        let rounds: Vec<_> = own.map(|(_, value)| *value).collect();
        Some(Spread {
            min: rounds.iter().copied().reduce(f64::min)?,
            max: rounds.iter().copied().reduce(f64::max)?,
            median: median(&rounds),
            rounds,
        })
    }
}

/// The spread of one system's rounds.
#[derive(Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    pub(crate) rounds: Vec<f64>,
}

impl Spread {
    /// If so, a difference of the medians does not count.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.min <= other.max && other.min <= self.max
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(short);
        write!(f, "{median} ({min}–{max})")
    }
}

/// About three digits of a number.
pub(crate) fn short(value: f64) -> String {
    match value.abs() {
        10_000.0.. => format!("{:.1}k", value / 1e3),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        0.1.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}
