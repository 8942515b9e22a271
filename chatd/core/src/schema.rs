//! What is stored: the settings, the rows and the commands of the log, and a read-only view of them.

pub mod command;
pub mod rows;
pub mod settings;
pub(crate) mod view;
