//! The engine's time, which is passed in as an argument: monotonic milliseconds since the member started,
//! never wall-clock time.

/// An instant, in milliseconds since the member started.
///
/// Only the server reads a clock. The `Time` that it passes to the engine never decreases, and a forward jump
/// (a paused process) appears as one large step. The replicated state contains no `Time`, because it would
/// differ between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

impl Time {
    /// The instant at which the member started.
    pub const ZERO: Time = Time(0);

    /// The instant `ms` milliseconds after the start.
    pub const fn from_ms(ms: u64) -> Time {
        Time(ms)
    }

    /// Milliseconds since the start.
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Adds `ms` milliseconds, saturating on overflow.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Time {
        Time(self.0.saturating_add(ms))
    }

    /// Milliseconds elapsed since `earlier`, or zero if `earlier` is later than `self`.
    pub const fn ms_since(self, earlier: Time) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
