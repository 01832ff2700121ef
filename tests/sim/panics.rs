//! Collects the panics of a run. The runtime catches panics in actors, but in a simulation each
//! one is a violation.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    /// The panics of the run on this thread, or `None` outside a run.
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

static HOOK: Once = Once::new();

/// Runs one simulation. Returns its result (`None` if it panicked) and all panics on its thread.
pub(super) fn collect<T>(simulation: impl FnOnce() -> T) -> (Option<T>, Vec<String>) {
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let is_recorded = PANICS.with_borrow_mut(|seen| match seen {
                Some(seen) => {
                    seen.push(format!("panic: {info}"));
                    true
                }
                None => false,
            });
            if !is_recorded {
                previous_hook(info);
            }
        }));
    });
    PANICS.set(Some(Vec::new()));
    let outcome = panic::catch_unwind(AssertUnwindSafe(simulation));
    let seen = PANICS.take().unwrap_or_default();
    (outcome.ok(), seen)
}
