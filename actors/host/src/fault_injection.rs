//! Fault injection for fake backends: delays, failures and crashes.
//!
//! The fake backends ship with the product. The simulation, tests and the demo control them here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// A point within an effect at which a crash can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CrashPoint {
    /// Before anything has happened.
    BeforeEffect,
    /// After the effect has happened, but before it is reported.
    AfterEffect,
}

/// The decision of a crash hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookAction {
    /// Continue normally.
    Continue,
    /// Never return, because the hook is about to abort the agent's tasks or its process.
    Hang,
}

/// Called at every crash point with the effect that is in progress.
pub type CrashHook<E> = Arc<dyn Fn(E, CrashPoint) -> HookAction + Send + Sync>;

struct State<E> {
    failures: BTreeMap<E, u32>,
    latency: Duration,
    hook: Option<CrashHook<E>>,
}

/// Injects faults into a fake whose effects are identified by `E`. Clones share their state.
pub struct Injector<E> {
    state: Arc<Mutex<State<E>>>,
}

impl<E> Clone for Injector<E> {
    fn clone(&self) -> Self {
        Self { state: Arc::clone(&self.state) }
    }
}

impl<E> std::fmt::Debug for Injector<E> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Injector").finish_non_exhaustive()
    }
}

impl<E: Copy + Ord> Default for Injector<E> {
    fn default() -> Self {
        let state = State { failures: BTreeMap::new(), latency: Duration::ZERO, hook: None };
        Self { state: Arc::new(Mutex::new(state)) }
    }
}

impl<E: Copy + Ord> Injector<E> {
    /// Makes the next `times` attempts of this effect fail before they change anything.
    pub fn fail_next(&self, effect: E, times: u32) {
        self.with_state(|state| {
            state.failures.insert(effect, times);
        });
    }

    /// Delays every effect by `latency`.
    pub fn set_latency(&self, latency: Duration) {
        self.with_state(|state| state.latency = latency);
    }

    /// Sets or clears the hook that is called at every crash point.
    pub fn set_crash_hook(&self, hook: Option<CrashHook<E>>) {
        self.with_state(|state| state.hook = hook);
    }

    /// A fake calls this before an effect. Waits for the latency, runs the crash hook, and returns
    /// whether the effect must fail.
    pub async fn before_effect(&self, effect: E) -> bool {
        let latency = self.with_state(|state| state.latency);
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        self.run_hook(effect, CrashPoint::BeforeEffect).await;
        self.with_state(|state| match state.failures.get_mut(&effect) {
            Some(times) if *times > 0 => {
                *times -= 1;
                true
            }
            _ => false,
        })
    }

    /// A fake calls this after an effect. Runs the crash hook.
    pub async fn after_effect(&self, effect: E) {
        self.run_hook(effect, CrashPoint::AfterEffect).await;
    }

    async fn run_hook(&self, effect: E, point: CrashPoint) {
        let hook = self.with_state(|state| state.hook.clone());
        // Call the hook without the lock, because it may use this injector.
        if hook.is_some_and(|hook| hook(effect, point) == HookAction::Hang) {
            std::future::pending::<()>().await;
        }
    }

    fn with_state<R>(&self, f: impl FnOnce(&mut State<E>) -> R) -> R {
        f(&mut self.state.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_are_counted_down() {
        let injector = Injector::<u8>::default();
        injector.fail_next(1, 2);
        assert!(!injector.before_effect(0).await);
        assert!(injector.before_effect(1).await);
        assert!(injector.before_effect(1).await);
        assert!(!injector.before_effect(1).await);
    }

    #[tokio::test(start_paused = true)]
    async fn hook_can_hang_at_a_specific_crash_point() {
        let injector = Injector::<u8>::default();
        injector.set_crash_hook(Some(Arc::new(|effect, point| {
            let here = effect == 1 && point == CrashPoint::AfterEffect;
            if here { HookAction::Hang } else { HookAction::Continue }
        })));
        assert!(!injector.before_effect(1).await);
        injector.after_effect(0).await;
        let hang = tokio::time::timeout(Duration::from_secs(3600), injector.after_effect(1)).await;
        assert!(hang.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn latency_passes_before_the_effect() {
        let injector = Injector::<u8>::default();
        injector.set_latency(Duration::from_secs(5));
        let start = tokio::time::Instant::now();
        injector.before_effect(0).await;
        assert_eq!(start.elapsed(), Duration::from_secs(5));
    }
}
