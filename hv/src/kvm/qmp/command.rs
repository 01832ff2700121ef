//! The trait that all QMP commands implement.

use serde::Serialize;
use serde_json::Value;

/// A command of qemu-qmp-ref(7) or qemu-ga-ref(7). It serializes to its arguments.
///
/// Types and fields have QEMU's names. A reply type declares only the fields that we read, and a
/// field is optional only if QEMU's schema says so.
pub(crate) trait QmpCommand: Serialize {
    const NAME: &'static str;
    type Answer;

    fn parse(answer: Value) -> serde_json::Result<Self::Answer>;

    fn arguments(&self) -> Option<Value> {
        Some(to_json(self)).filter(|arguments| !arguments.is_null())
    }
}

/// Serializes arguments. Options such as `-blockdev` take the same JSON as their QMP commands.
pub(crate) fn to_json(value: &(impl Serialize + ?Sized)) -> Value {
    serde_json::to_value(value).expect("arguments have only strings as keys, and no paths")
}

/// Implements [`QmpCommand`] for each line `"name": Arguments => Reply;`. The reply is optional.
macro_rules! commands {
    ($($name:literal: $command:ty $(=> $answer:ty)?;)*) => { $(
        impl $crate::kvm::qmp::QmpCommand for $command {
            const NAME: &'static str = $name;
            commands!(@answer $($answer)?);
        }
    )* };
    (@answer) => {
        type Answer = ();
        fn parse(_: serde_json::Value) -> serde_json::Result<()> {
            Ok(())
        }
    };
    (@answer $answer:ty) => {
        type Answer = $answer;
        fn parse(answer: serde_json::Value) -> serde_json::Result<$answer> {
            serde_json::from_value(answer)
        }
    };
}
pub(crate) use commands;
