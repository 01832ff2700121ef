#!/usr/bin/env bash
# object_store 0.14.3: `HttpRequestBody::is_empty` gives the opposite answer if the body was made from a
# `PutPayload`, as the body of an upload is. A custom `HttpService` that skips empty bodies would send
# uploads without their data. `content_length` is right.
#
# Output:
#   Vec of 0 bytes: is_empty true
#   Vec of 3 bytes: is_empty false
#   PutPayload of 0 bytes: is_empty false
#   PutPayload of 3 bytes: is_empty true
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
object_store = { version = "=0.14.3", default-features = false, features = ["http-base"] }

[profile.dev]
debug = false
TOML
cat >"$work/src/main.rs" <<'RUST'
use object_store::PutPayload;
use object_store::client::HttpRequestBody;

fn show(kind: &str, body: HttpRequestBody) {
    println!("{kind} of {} bytes: is_empty {}", body.content_length(), body.is_empty());
}

fn main() {
    for size in [0, 3] {
        show("Vec", vec![1_u8; size].into());
    }
    for size in [0, 3] {
        show("PutPayload", PutPayload::from(vec![1_u8; size]).into());
    }
}
RUST
cargo run --quiet --manifest-path "$work/Cargo.toml" --target-dir "$work/target" | tee "$work/output"
diff "$work/output" <(sed -n 's/^#   //p' "$0")
