//! Divides the longest sweeps over failpoints among several runs.

use std::io::Write as _;
use std::sync::Once;

const VARIABLE: &str = "GANTRY_TEST_SHARD";

/// All failpoints take five times as long. The divisor is odd because failpoints come in pairs.
const DEFAULT_SHARD: &str = "0/5";

/// With `GANTRY_TEST_SHARD=K/N`, returns every Nth of `failpoints`, beginning with number K.
/// A sweep with fewer than N failpoints still gets one.
pub(super) fn select(failpoints: impl IntoIterator<Item = usize>) -> Vec<usize> {
    let failpoints = Vec::from_iter(failpoints);
    let text = std::env::var(VARIABLE).unwrap_or_else(|_| DEFAULT_SHARD.to_owned());
    let (shard, n_shards) = parse(&text)
        .unwrap_or_else(|| panic!("{VARIABLE} must be K/N with K below N, not {text:?}"));
    if n_shards > 1 {
        announce(shard, n_shards);
    }
    let first = shard % failpoints.len().max(1);
    failpoints.into_iter().skip(first).step_by(n_shards).collect()
}

fn announce(shard: usize, n_shards: usize) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let note = format!(
            "note: disk_faults and leader_crashes test one failpoint in {n_shards}, beginning with \
             number {shard}; `cargo xtask test --all-failpoints` tests all\n"
        );
        // The test harness would hide the output of `eprintln!` when the test passes.
        std::io::stderr().write_all(note.as_bytes()).expect("stderr is open");
    });
}

fn parse(text: &str) -> Option<(usize, usize)> {
    let (shard, n_shards) = text.split_once('/')?;
    let shard = shard.parse().ok()?;
    let n_shards = n_shards.parse().ok()?;
    (shard < n_shards).then_some((shard, n_shards))
}
