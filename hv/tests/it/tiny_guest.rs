//! Checks that the checked-in guest images match their sources.

use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_hv::test_guest::TINY_GUEST_IMAGE;

#[test]
fn the_tiny_guest_is_a_boot_sector() {
    assert_eq!(TINY_GUEST_IMAGE.len(), 512);
    assert_eq!(TINY_GUEST_IMAGE[510..], [0x55, 0xaa]);
}

#[tokio::test]
#[ignore = "needs binutils for x86"]
async fn the_images_equal_their_sources() {
    let dir = tempfile::tempdir().expect("tempdir");
    let built = dir.path().join("built.img");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/build.sh");
    let sizes = include_bytes!("../../guest/sizes.img").as_slice();
    let writer = include_bytes!("../../guest/writer.img").as_slice();
    let slow_writer = include_bytes!("../../guest/slow_writer.img").as_slice();
    let busy = include_bytes!("../../guest/busy.img").as_slice();
    for (name, image) in [
        ("tiny", TINY_GUEST_IMAGE),
        ("busy", busy),
        ("sizes", sizes),
        ("writer", writer),
        ("slow_writer", slow_writer),
    ] {
        let command = Command::new("/bin/sh").arg(script).arg(name).arg(&built);
        RealRunner.run(command).await.expect("builds");
        let built = std::fs::read(&built).expect("was built");
        assert!(built == image, "{name}.img is stale: run hv/guest/build.sh {name}");
    }
}
