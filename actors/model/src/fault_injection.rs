//! Guards that the simulation takes away, one at a time, to see that it notices.
//!
//! Each stands where it is easy to say what it prevents. Without the feature `sabotage`, which only
//! `gantry-tests` turns on, all of them hold and the compiler knows it. With it they hold as well,
//! but for the thread of a simulation that runs [`without`] one.

/// What keeps something from going wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guard {
    /// A node refuses what a leader of the past has sent.
    Reign,
    /// What is acknowledged has been flushed.
    Fsync,
    /// A node asks the world what became of a call that it had begun before it died.
    Intent,
    /// A leader and an entry need a majority.
    Quorum,
    /// A master answers only while a majority has confirmed it.
    Lease,
    /// A lock passes on only once its release is in the log.
    LockRelease,
}

impl Guard {
    /// All of them.
    pub const ALL: [Self; 6] =
        [Self::Reign, Self::Fsync, Self::Intent, Self::Quorum, Self::Lease, Self::LockRelease];

    /// As it is typed.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Reign => "reign",
            Self::Fsync => "fsync",
            Self::Intent => "intent",
            Self::Quorum => "quorum",
            Self::Lease => "lease",
            Self::LockRelease => "lock-release",
        }
    }
}

#[cfg(feature = "sabotage")]
thread_local! {
    static AWAY: std::cell::Cell<Option<Guard>> = const { std::cell::Cell::new(None) };
}

/// Whether a guard is to do its work.
#[cfg(feature = "sabotage")]
#[must_use]
pub fn holds(guard: Guard) -> bool {
    AWAY.get() != Some(guard)
}

/// Whether a guard is to do its work: always.
#[cfg(not(feature = "sabotage"))]
#[must_use]
#[inline(always)]
pub const fn holds(_: Guard) -> bool {
    true
}

/// Runs something on this thread without one guard, or with all.
#[cfg(feature = "sabotage")]
pub fn without<T>(guard: Option<Guard>, run: impl FnOnce() -> T) -> T {
    let before = AWAY.replace(guard);
    let outcome = run();
    AWAY.set(before);
    outcome
}

/// What logical units are asked, in this order; each can be made to panic.
pub const UNIT_STAGES: [&str; 4] = ["locks", "facts", "check", "next"];

#[cfg(feature = "sabotage")]
thread_local! {
    /// At which stage, and how often it still goes well.
    static PANICS: std::cell::Cell<Option<(&'static str, u32)>> =
        const { std::cell::Cell::new(None) };
}

/// Makes logical units on this thread panic at a stage, after N successful calls there. `None` ends
/// this.
#[cfg(feature = "sabotage")]
pub fn units_panic(at: Option<(&'static str, u32)>) {
    PANICS.set(at);
}

/// Panics if it is to.
///
/// # Panics
/// After [`units_panic`].
#[cfg(feature = "sabotage")]
pub fn maybe_panic(stage: &str) {
    match PANICS.get() {
        Some((at, 0)) if at == stage => panic!("sabotaged"),
        Some((at, left)) if at == stage => PANICS.set(Some((at, left - 1))),
        _ => {}
    }
}

/// Panics if it is to: never.
#[cfg(not(feature = "sabotage"))]
#[inline(always)]
pub const fn maybe_panic(_: &str) {}
