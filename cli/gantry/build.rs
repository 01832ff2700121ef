//! Packs the relocations of the program, where the C library can read them: that saves more than a
//! megabyte on disk, and as much reading at each start.

use std::process::Command;

/// The first version of glibc that does.
const GLIBC: (u32, u32) = (2, 36);

#[expect(clippy::disallowed_methods, reason = "a build script does not depend on our crates")]
fn glibc() -> Option<(u32, u32)> {
    let said = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?.stdout;
    let mut parts = str::from_utf8(&said).ok()?.trim().strip_prefix("glibc ")?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The library of another target is unknown.
    let is_native = std::env::var_os("HOST") == std::env::var_os("TARGET");
    if is_native && glibc().is_some_and(|version| version >= GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
