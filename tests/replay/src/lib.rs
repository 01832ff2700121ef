//! Records the output of real tools in the lab, and replays it in ordinary tests.
//!
//! A test gives its backend a [`Session`] as its runner. Normally the session answers from a
//! recording, and panics if the backend runs a command other than the recorded one. If
//! `GANTRY_RECORD` names a directory, the session runs the real tools and writes the recording
//! there. `GANTRY_BLESS=1 cargo xtask lab recordings` does that for all backends.
//!
//! A replay shows that a backend still sends the commands that worked, and still understands their
//! output. It moves no data and boots no guest; the lab's scenarios cover both.

mod recording;
mod session;

pub use session::Session;
