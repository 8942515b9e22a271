//! The result of a push notification, whichever service takes it.

/// The result for one device.
pub(super) enum Pushed {
    Accepted,
    /// The subscription has ended, or can never work.
    Gone,
    /// The push service refused the message for good.
    Rejected,
    /// The request may be repeated after at least so many ms.
    Failed(u64),
    /// No request was made. One may be made after at least this many ms.
    Throttled(u64),
}
