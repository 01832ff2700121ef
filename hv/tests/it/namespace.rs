//! Runs a test in network, mount and PID namespaces of its own.

use std::time::Duration;

use gantry_host::{Command, CommandRunner, RealRunner, check_tap_support};

/// An environment variable that is set in the process inside the namespace.
const IN_NAMESPACE_ENV: &str = "GANTRY_TEST_NETNS";

const TEST_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs the current test again in new namespaces. Returns true in the process that is inside.
pub(crate) async fn run_in_namespace() -> bool {
    if std::env::var_os(IN_NAMESPACE_ENV).is_some() {
        return true;
    }
    check_tap_support().expect("this user can create taps");
    let thread = std::thread::current();
    let test = thread.name().expect("the test harness names its threads");
    let test_binary = std::env::current_exe().expect("has a path");
    // sysfs shows the interfaces of the namespace in which it was mounted.
    let script = "mount -t sysfs sysfs /sys && mount -t tmpfs -o mode=755 run /run && \
                  \"$0\" --exact --ignored \"$1\"; exit";
    let command = Command::new("/usr/bin/unshare")
        .args(["--net", "--pid", "--kill-child", "--mount-proc", "/bin/sh", "-c", script])
        .arg(test_binary)
        .arg(test)
        .env(IN_NAMESPACE_ENV, "1")
        .timeout(TEST_TIMEOUT);
    let output = RealRunner.run(command).await.expect("passes in its namespace").text();
    assert!(output.contains(" 1 passed"), "there is no test {test}: {output}");
    false
}
