//! The driver against a recording of the real `xl`; see `gantry_replay`.

use std::time::Duration;

use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_model::params::{HypervisorKind, XenPvmParams};
use gantry_model::units::MiB;
use gantry_replay::Session;

use super::driver::{Xen, config_path};
use crate::managed::{Driver, Seen, sample, until};

#[tokio::test]
async fn the_life_of_a_pv_domain() {
    let session = Session::start("xen", &["xen-utils-4.17"]).await;
    let xen = Xen::new(HypervisorKind::XenPvm, sample::config(&session));
    let params = XenPvmParams {
        kernel_path: "/srv/vmlinux".into(),
        initrd_path: "/srv/initrd".into(),
        kernel_args: "quiet console=hvc0 cryptomgr.notests mitigations=off".into(),
        tsc_mode: "native".into(),
        ..XenPvmParams::default()
    };
    let guests = [sample::guest(&session, params.into())];
    let guest = &guests[0];
    let state = async || xen.observe(&guests).await.expect("listed")[0];

    assert_eq!(xen.version().await.expect("is dom0"), "Xen 4.17");
    assert_eq!(state().await, Seen::Absent);
    xen.create(guest).await.expect("created");
    session.check_file(&config_path(guest));
    session.check_file(&guest.dir.join("block"));
    assert_eq!(state().await, Seen::Paused);
    xen.run(guest).await.expect("unpaused");
    assert_eq!(state().await, Seen::Running);
    if session.is_recording() {
        let script = "until busybox ping -c 1 -W 1 192.0.2.77; do :; done";
        let ping = Command::new("/bin/sh").args(["-c", script]).timeout(Duration::from_secs(300));
        RealRunner.run(ping).await.expect("the guest boots, and answers on the bridge");
    }

    xen.set_memory(guest, MiB(112)).await.expect("the guest follows");
    assert_eq!(xen.domain(guest).await.expect("exists").memory, MiB(112));
    xen.ask_to_stop(guest).await.expect("asked");
    let is_off = || async { Ok((state().await == Seen::PoweredOff).then_some(())) };
    until(Duration::from_secs(120), is_off).await.expect("listed").expect("it shuts down");
    xen.destroy(guest).await.expect("destroyed");
    assert_eq!(state().await, Seen::Absent);
    session.finish();
}
