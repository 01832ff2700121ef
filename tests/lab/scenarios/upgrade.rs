//! Upgrades three daemons from the build that `GANTRY_LAB_OLD_PROGRAM` names to the current one.

use gantry_lab::{Sandbox, Shell};

use crate::voter::COUNT_VOTERS;

/// A submission may fail while its daemon restarts, so only acknowledged jobs are recorded.
const SUBMIT_JOBS: &str = "until [ -e stop ]; do
  gantry debug delay --submit --print-jobid 0.2 >>jobs || true; sleep 0.1
done && touch stopped &";

#[test]
#[ignore = "needs the lab"]
fn an_upgrade_keeps_the_guest_and_all_acknowledged_jobs() {
    let old = Shell::host().run(r#"realpath -e "${GANTRY_LAB_OLD_PROGRAM:?name an older build}""#);
    let lab = Sandbox::create();
    lab.run(&format!("cp '{}' gantry", old.text()));
    lab.assert_fails("cmp gantry bin/gantry", "differ");
    lab.run("./gantry debug vcluster-setup -c 3 $PWD/v; ln -s v/node1 a");
    lab.run(r#"cp "$REPO/hv/guest/tiny.img" .; pwd >v/node2/image-paths"#);
    lab.run("./gantry cluster modify --enabled-hypervisors kvm,fake -B memory=32");
    lab.run(
        "./gantry instance add -t sharedfile -s 4M --no-nics -n node2 --image $PWD/tiny.img web1",
    );
    lab.wait_for_guest_boot(1);
    lab.wait_for(COUNT_VOTERS, "^3 ");

    lab.run(SUBMIT_JOBS);
    lab.wait_for("cat jobs", "[0-9]");
    lab.run(r#"./gantry cluster upgrade -f --to "$(realpath bin/gantry)"; touch stop"#);
    lab.wait_for("test -e stopped", "");

    let daemons = lab.run("pgrep -f '^/run/lab/gantry daemon'");
    assert_eq!(daemons.text().lines().count(), 3);
    for pid in daemons.text().lines() {
        lab.run(&format!("cmp /proc/{pid}/exe bin/gantry"));
    }
    lab.run("xargs -n 1 gantry job wait <jobs");
    lab.run("gantry instance migrate -f -n node3 web1; gantry instance reboot web1");
    lab.wait_for_guest_boot(2);
}
