//! Ranks chatd against the best other system in each figure. A lead counts only if the ranges do not
//! overlap.

use std::collections::BTreeMap;

use serde_json::json;

use crate::{
    report::{Better, round},
    turns::{Figure, Series, Spread},
};

/// Who takes turns; ours is the first.
pub(super) const SIDES: [&str; 4] = [
    "chatd",
    "NATS, one stream",
    "NATS, 64 streams",
    "PostgreSQL + gateway",
];

/// One figure, compared across all systems.
pub(super) struct Comparison {
    pub(super) figure: Figure,
    sides: [Option<Spread>; SIDES.len()],
}

impl Comparison {
    pub(super) fn of(series: Series) -> Self {
        Self {
            sides: std::array::from_fn(|side| series.of(side)),
            figure: series.figure,
        }
    }

    /// How many times better our median is than that of a side; below 1 it is worse.
    fn lead_over(&self, side: usize) -> Option<f64> {
        let (ours, theirs) = (self.sides[0].as_ref()?, self.sides[side].as_ref()?);
        Some(match self.figure.better {
            Better::Lower => theirs.median / ours.median,
            Better::Higher => ours.median / theirs.median,
        })
    }

    fn lead(&self) -> f64 {
        (1..SIDES.len())
            .filter_map(|side| self.lead_over(side))
            .fold(f64::NAN, f64::min)
    }

    fn verdict(&self) -> &'static str {
        let against = |side: usize| {
            let overlap = self.sides[0].as_ref()?.overlaps(self.sides[side].as_ref()?);
            Some((self.lead_over(side)? > 1.0, overlap))
        };
        let all: Vec<_> = (1..SIDES.len()).filter_map(against).collect();
        if all.is_empty() {
            "not compared"
        } else if all.iter().any(|(leads, overlap)| !leads && !overlap) {
            "behind"
        } else if all.iter().any(|(_, overlap)| *overlap) {
            "not ahead: ranges overlap"
        } else {
            "ahead"
        }
    }

    pub(super) fn json_line(&self) -> String {
        let systems: BTreeMap<_, _> = SIDES.iter().zip(&self.sides).collect();
        let line = json!({
            "figure": self.figure.name, "unit": self.figure.unit, "systems": systems,
            "lead": round(self.lead()), "chatd_is": self.verdict(),
        });
        format!("{line}\n")
    }
}

/// In Markdown.
pub(super) fn table(standings: &[Comparison]) -> String {
    let mut table = format!(
        "| figure | unit | {} | lead over the best | chatd is |\n{}|\n",
        SIDES.join(" | "),
        "| --- ".repeat(SIDES.len() + 4)
    );
    for standing in standings {
        let Figure { name, unit, .. } = &standing.figure;
        let cell = |side: &Option<Spread>| side.as_ref().map(Spread::to_string).unwrap_or_default();
        let cells = standing.sides.each_ref().map(cell).join(" | ");
        let (lead, verdict) = (standing.lead(), standing.verdict());
        let bold = if verdict == "ahead" { "" } else { "**" };
        table += &format!("| {name} | {unit} | {cells} | {lead:.2} × | {bold}{verdict}{bold} |\n");
    }
    table
}
