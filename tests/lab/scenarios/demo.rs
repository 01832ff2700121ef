//! `gantry demo` with a Linux guest, which the other tests leave out because they download nothing.

use gantry_lab::Sandbox;

/// The lab's kernel is put where the demo would cache a downloaded one.
#[test]
#[ignore = "needs the lab"]
fn the_demo_runs_a_command_in_linux_and_migrates_it() {
    let sandbox = Sandbox::create();
    sandbox.require_packages("busybox-static");
    sandbox.run(
        r#". "$REPO/tests/lab/environment"
        install -D "$dir"/kernel/boot/vmlinuz-* cache/gantry/demo/vmlinuz"#,
    );

    let output = sandbox.run("XDG_CACHE_HOME=$PWD/cache timeout 120 gantry demo --offline");

    output.assert_matches("^  Linux web1 [0-9]");
    output.assert_matches("^No number is missing");
    output.assert_matches("^== Done");
    output.assert_lacks("(?i)warning|error|left out:");
}
