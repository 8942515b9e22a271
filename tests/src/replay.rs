//! The dataset replay. It sends real conversations through real nodes while servers and clients are killed,
//! and then compares every device's view with the dataset.
//!
//! [`run`] drives the replay, and [`plan`] decides who sends what in which order. A [`player`] is one live
//! device. A [`child`] is a player in its own process, which [`faults`] kills, as it does the server.
//! [`comparison`] synchronises a second device per user at the end and runs the checker. [`figures`] prints
//! the table and draws the plot.

pub mod cast;
pub mod child;
pub mod comparison;
pub mod faults;
pub mod figures;
pub mod ledger;
pub mod plan;
pub mod player;
pub mod run;
pub mod script;
mod split;
pub mod stage;
