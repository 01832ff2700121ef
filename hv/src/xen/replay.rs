//! Tests the driver against a recording of the real `xl`; see `gantry_replay`.

use std::sync::Arc;
use std::time::Duration;

use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_model::params::{HypervisorKind, TscMode, XenPvmParams};
use gantry_model::units::MiB;
use gantry_replay::Session;

use super::driver::{Xen, config_path};
use crate::managed::{Driver, DriverState, poll_until, sample};

#[tokio::test]
async fn the_life_of_a_pv_domain() {
    let session = Session::start("xen", &["xen-utils-4.17"]).await;
    let xen = Xen::new(HypervisorKind::XenPvm, sample::config(&session));
    let params = XenPvmParams {
        kernel_path: "/srv/vmlinux".into(),
        initrd_path: "/srv/initrd".into(),
        kernel_args: "quiet console=hvc0 cryptomgr.notests mitigations=off".into(),
        tsc_mode: TscMode::Native,
        ..XenPvmParams::default()
    };
    let mut guests = [sample::guest(&session, params.into())];
    // Interfaces are connected over netlink, which a recording does not cover.
    Arc::get_mut(&mut guests[0]).expect("is new").spec.nics.clear();
    let guest = &guests[0];
    let state = async || xen.observe(&guests).await.expect("listed")[0];

    assert_eq!(xen.version().await.expect("is dom0"), "Xen 4.17");
    assert_eq!(state().await, DriverState::Absent);
    xen.create(guest).await.expect("created");
    session.check_file(&config_path(guest));
    session.check_file(&guest.dir.join("block"));
    assert_eq!(state().await, DriverState::Paused);
    xen.run(guest).await.expect("unpaused");
    assert_eq!(state().await, DriverState::Running);
    if session.is_recording() {
        // The guest counts its boots on its disk.
        let read = format!("dd if={} iflag=direct count=1", guest.disks[0].display());
        let script = format!("until {read} | head -c 1 | grep -q '[0-9]'; do sleep 1; done");
        let wait = Command::new("/bin/sh").args(["-c", &script]).timeout(Duration::from_secs(300));
        RealRunner.run(wait).await.expect("the guest boots");
    }

    xen.set_memory(guest, MiB(112)).await.expect("the guest follows");
    assert_eq!(xen.require_domain(guest).await.expect("exists").memory, MiB(112));
    xen.request_shutdown(guest).await.expect("asked");
    let is_off = || async { Ok((state().await == DriverState::PoweredOff).then_some(())) };
    poll_until(Duration::from_secs(120), is_off).await.expect("listed").expect("it shuts down");
    xen.destroy(guest).await.expect("destroyed");
    assert_eq!(state().await, DriverState::Absent);
    session.finish();
}
