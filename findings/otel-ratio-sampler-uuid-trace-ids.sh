#!/usr/bin/env bash
# opentelemetry_sdk 0.33.1: the sampler TraceIdRatioBased compares the last eight bytes of a trace ID with
# its ratio. W3C Trace Context only asks for seven random bytes there. A UUID of version 4 meets that, but
# has its fixed variant bits at the top of the eighth. With such trace IDs, a ratio of up to 0.5 keeps no
# trace at all, and one from 0.75 keeps every trace.
#
# Output:
#   ratio 0.1: 10 % of random IDs, 0 % of UUIDs
#   ratio 0.5: 50 % of random IDs, 0 % of UUIDs
#   ratio 0.6: 60 % of random IDs, 40 % of UUIDs
#   ratio 0.75: 75 % of random IDs, 100 % of UUIDs
#
# Needs cargo.
set -euo pipefail

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/src"
cat >"$work/Cargo.toml" <<'TOML'
[package]
name = "finding"
edition = "2024"

[dependencies]
fastrand = "=2.3.0"
opentelemetry = { version = "=0.33.1", default-features = false, features = ["trace"] }
opentelemetry_sdk = { version = "=0.33.1", default-features = false, features = ["trace"] }
uuid = "=1.18.1"
TOML
cat >"$work/src/main.rs" <<'RUST'
use opentelemetry::trace::SpanKind;
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, ShouldSample};

fn percent_kept(ratio: f64, to_id: fn(u128) -> u128) -> f64 {
    let mut rng = fastrand::Rng::with_seed(1);
    let sampler = Sampler::TraceIdRatioBased(ratio);
    let kept = (0..200_000).filter(|_| {
        let id = to_id(rng.u128(..)).into();
        sampler.should_sample(None, id, "", &SpanKind::Server, &[], &[]).decision != SamplingDecision::Drop
    });
    kept.count() as f64 / 2_000.0
}

fn main() {
    for ratio in [0.1, 0.5, 0.6, 0.75] {
        let random = percent_kept(ratio, |bits| bits);
        let uuids = percent_kept(ratio, |bits| uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().as_u128());
        println!("ratio {ratio}: {random:.0} % of random IDs, {uuids:.0} % of UUIDs");
    }
}
RUST
cargo run --quiet --manifest-path "$work/Cargo.toml" --target-dir "$work/target" | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$0")
