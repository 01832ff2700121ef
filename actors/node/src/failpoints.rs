//! Failpoints at which the node agent can be made to crash during a node call.
//!
//! They are part of release builds, because the demo and the tests of real daemons use them. The
//! code that sets a failpoint defines the crash: a daemon kills its own process, and a simulation
//! cuts the power of a simulated node.

use std::str::FromStr;
use std::sync::Arc;

use gantry_host::HookAction;
use gantry_model::rpc::calls::NodeCall;

/// A phase boundary of a node call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CrashAt {
    /// The call has arrived, and nothing is on disk.
    BeforeIntent,
    /// The intent is on disk, and the call has had no effect yet.
    AfterIntent,
    /// The call has taken effect, and its result is not on disk.
    AfterEffect,
    /// The result is on disk, and the caller has not been answered.
    AfterRecord,
}

impl CrashAt {
    /// All crash points, in the order in which a call passes them.
    pub const ALL: [Self; 4] =
        [Self::BeforeIntent, Self::AfterIntent, Self::AfterEffect, Self::AfterRecord];

    /// The name that is used in a [`CrashSpec`].
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BeforeIntent => "before-intent",
            Self::AfterIntent => "after-intent",
            Self::AfterEffect => "after-effect",
            Self::AfterRecord => "after-record",
        }
    }
}

/// The text is not a valid [`CrashSpec`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a crash point; give <node call>:<{}>", format_crash_points())]
pub struct CrashSpecError {
    pub text: String,
}

fn format_crash_points() -> String {
    CrashAt::ALL.map(CrashAt::as_str).join("|")
}

/// A crash point of one call, written like `instance.start:after-effect`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashSpec {
    /// Wire name of the call.
    pub call: &'static str,
    pub at: CrashAt,
}

impl FromStr for CrashSpec {
    type Err = CrashSpecError;

    fn from_str(text: &str) -> Result<Self, CrashSpecError> {
        let parse = || {
            let (call, at) = text.split_once(':')?;
            let call = NodeCall::ALL.iter().find(|name| **name == call)?;
            let at = CrashAt::ALL.into_iter().find(|known| known.as_str() == at)?;
            Some(Self { call, at })
        };
        parse().ok_or_else(|| CrashSpecError { text: text.to_owned() })
    }
}

type Hook = Arc<dyn Fn(CrashAt, &'static str) -> HookAction + Send + Sync>;

/// The hook that is consulted at every crash point. There is none by default.
#[derive(Clone, Default)]
pub struct CrashPoints {
    hook: Option<Hook>,
}

impl std::fmt::Debug for CrashPoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CrashPoints").field("set", &self.hook.is_some()).finish()
    }
}

impl CrashPoints {
    /// Never crashes.
    #[must_use]
    pub fn none() -> Self {
        Self::default()
    }

    /// Calls `hook` at each crash point, with the call's wire name. The hook may end the process.
    /// If it returns [`HookAction::Hang`], the call hangs until its task is dropped.
    #[must_use]
    pub fn new(hook: impl Fn(CrashAt, &'static str) -> HookAction + Send + Sync + 'static) -> Self {
        Self { hook: Some(Arc::new(hook)) }
    }

    /// Runs `die` at one crash point.
    #[must_use]
    pub fn at(spec: CrashSpec, die: impl Fn() + Send + Sync + 'static) -> Self {
        Self::new(move |at, call| {
            if (CrashSpec { call, at }) != spec {
                return HookAction::Continue;
            }
            die();
            HookAction::Hang
        })
    }

    pub(crate) async fn run_hook(&self, at: CrashAt, call: &'static str) {
        if let Some(hook) = &self.hook
            && hook(at, call) == HookAction::Hang
        {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_point_of_every_call_parses() {
        for call in NodeCall::ALL {
            for at in CrashAt::ALL {
                let text = format!("{call}:{}", at.as_str());
                assert_eq!(text.parse(), Ok(CrashSpec { call, at }));
            }
        }
    }

    #[test]
    fn an_invalid_spec_is_rejected_with_the_valid_points() {
        for text in ["", "instance.start", "instance.start:later", "x.y:after-effect"] {
            let error = text.parse::<CrashSpec>().expect_err("refused");
            assert!(error.to_string().contains("after-effect"), "{error}");
        }
    }
}
