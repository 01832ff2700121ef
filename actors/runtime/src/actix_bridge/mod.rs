//! The bridge to plain actix: our actors as `Recipient`s, and actix actors under a path.

mod publication;
mod recipient;
mod window;

pub use publication::{ActixAddress, Publication};
pub use recipient::Checked;
pub use window::IN_FLIGHT_MAX;
