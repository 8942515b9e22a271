//! Push-to-talk at the home of a conversation. The listeners and the floor are soft state of the
//! leader and never reach the disk, so a new leader starts with every floor free.

pub(super) mod rooms;
mod serve;
