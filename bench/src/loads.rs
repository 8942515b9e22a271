//! The load generators that the benchmarks use. They work with any service.

pub(crate) mod channel;
pub(crate) mod checked;
pub(crate) mod fill;
pub(crate) mod full;
pub(crate) mod group;
pub(crate) mod mixed;
pub(crate) mod paced;
pub(crate) mod pages;
pub(crate) mod pairs;
pub(crate) mod pipelined;
pub(crate) mod text;
