//! Packs the relocations of the program, where the C library can read them: that saves more than a
//! megabyte on disk, and as much reading at each start. A release also merges identical functions
//! and strings.

use std::path::Path;
use std::process::Command;

/// The first version of glibc that does.
const GLIBC: (u32, u32) = (2, 36);

#[expect(clippy::disallowed_methods, reason = "a build script does not depend on our crates")]
fn glibc() -> Option<(u32, u32)> {
    let said = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    let mut parts = str::from_utf8(&said).ok()?.trim().strip_prefix("glibc ")?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// Whether Rust links with its own LLD. GNU's linker cannot merge functions.
fn has_lld() -> bool {
    let target = "x86_64-unknown-linux-gnu";
    let var = |name| std::env::var(name).unwrap_or_default();
    let lld = format!("lib/rustlib/{target}/bin/rust-lld");
    let flags = var("CARGO_ENCODED_RUSTFLAGS");
    let chooses_linker =
        ["linker", "fuse-ld", "self-contained"].iter().any(|it| flags.contains(it));
    let is_default = var("RUSTC_LINKER").is_empty() && !chooses_linker;
    let toolchain = Path::new(&var("CARGO")).ancestors().nth(2).map(Path::to_owned);
    var("TARGET") == target && is_default && toolchain.is_some_and(|it| it.join(lld).exists())
}

fn main() {
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") && has_lld() {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all,-O2");
    }
    println!("cargo::rerun-if-changed=build.rs");
    // The library of another target is unknown.
    let is_native = std::env::var_os("HOST") == std::env::var_os("TARGET");
    if is_native && glibc().is_some_and(|version| version >= GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
