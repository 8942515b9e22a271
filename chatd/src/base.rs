//! What the daemon needs of its machine: clocks, memory, file descriptors, private files and TLS certificates, and the
//! watchdog of its threads.

pub(crate) mod clock;
pub(crate) mod file_descriptors;
pub(crate) mod grace;
pub(crate) mod key_file;
pub(crate) mod memory_limit;
pub(crate) mod planted;
pub(crate) mod private_dir;
pub(crate) mod reload;
pub(crate) mod tls;
pub(crate) mod watchdog;
