//! Tests of guest NICs under real QEMU. Each test runs in its own network namespace.
//!
//! covers: C221 H48 H49 H65 H145 H153 H154

use std::path::{Path, PathBuf};

use gantry_host::{Command, CommandRunner, RealRunner};
use gantry_hv::conformance::Fixture;
use gantry_hv::kvm::{KvmConfig, KvmHypervisor};
use gantry_hv::{Hotplug, Hypervisor, NewDevice, Pause};
use gantry_model::config::{GuestSpec, Nic, NicMode, NicOverrides};
use gantry_model::ids::NicUuid;
use gantry_model::params::KvmParams;
use uuid::Uuid;

use crate::kvm_fixture::KvmFixture;
use crate::namespace::run_in_namespace;

async fn ip(args: &[&str]) {
    let command = Command::new("/usr/sbin/ip").args(args.iter().copied());
    RealRunner.run(command).await.expect("ip works");
}

fn nic(number: u32, mode: NicMode, link: &str) -> Nic {
    Nic {
        ip: "192.0.2.7".parse().ok(),
        name: Some("lan".into()),
        nicparams: NicOverrides {
            mode: Some(mode),
            link: Some(link.into()),
            vlan: Some(String::new()),
        },
        ..Nic::new(
            NicUuid(Uuid::from_u128(u128::from(number) << 96)),
            format!("aa:00:00:00:00:0{number}").parse().expect("valid"),
        )
    }
}

fn with_nics(spec: GuestSpec, nics: Vec<Nic>, change: impl FnOnce(&mut KvmParams)) -> GuestSpec {
    let mut params = KvmParams::default();
    change(&mut params);
    GuestSpec { hvparams: params.into(), nics, ..spec }
}

fn sysfs_net(name: &str) -> PathBuf {
    Path::new("/sys/class/net").join(name)
}

#[tokio::test]
#[ignore = "needs QEMU, iproute2 and root"]
async fn an_interface_is_on_its_bridge_while_the_guest_runs() {
    let mut fixture = KvmFixture::new();
    if !run_in_namespace().await {
        return;
    }
    let hv = fixture.hypervisor();
    let (spec, disks) = fixture.guest();
    let nics = vec![nic(1, NicMode::Bridged, "br0"), nic(2, NicMode::Routed, "")];
    let spec = with_nics(spec, nics, |params| params.virtio_net_queues = 2);
    let error = hv.validate(&spec).await.expect_err("no such bridge yet");
    assert!(error.to_string().starts_with("link \"br0\""), "{error}");
    ip(&["link", "add", "br0", "type", "bridge"]).await;
    ip(&["link", "set", "br0", "up"]).await;
    let started = hv.start(&spec, &disks).await.expect("starts");
    assert!(!started.notes.iter().any(|note| note.contains("user mode")), "{:?}", started.notes);
    assert!(sysfs_net("br0/brif/tap000000010000").exists(), "on the bridge");
    assert!(sysfs_net("tap000000020000").exists(), "routed");
    hv.kill(spec.instance).await.expect("killed");
    assert!(
        !sysfs_net("tap000000010000").exists() && !sysfs_net("tap000000020000").exists(),
        "gone"
    );
}

#[tokio::test]
#[ignore = "needs QEMU, iproute2 and root"]
async fn a_script_connects_with_ganetis_environment() {
    let mut fixture = KvmFixture::new();
    if !run_in_namespace().await {
        return;
    }
    use std::os::unix::fs::PermissionsExt;
    let script = fixture.base().join("vif");
    let output = fixture.base().join("said");
    let text = format!("#!/bin/sh\n(echo ARG=$1; env) > {}\n", output.display());
    std::fs::write(&script, text).expect("writes");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&script, executable).expect("permitted");
    let hv = KvmHypervisor::new(KvmConfig { network_script: Some(script), ..fixture.config() });
    let (spec, disks) = fixture.guest();
    let mut spec = with_nics(spec, vec![nic(3, NicMode::Bridged, "anything")], |_| {});
    spec.tags = vec!["a".into(), "b".into()];
    hv.start_paused(&spec, &disks).await.expect("starts");
    let output = std::fs::read_to_string(&output).expect("the script ran");
    for line in [
        "ARG=tap000000030000",
        "INTERFACE=tap000000030000",
        "INTERFACE_INDEX=0",
        "INTERFACE_NAME=lan",
        "INTERFACE_UUID=00000003-0000-0000-0000-000000000000",
        "MAC=aa:00:00:00:00:03",
        "MODE=bridged",
        "LINK=anything",
        "BRIDGE=anything",
        "VLAN=",
        "IP=192.0.2.7",
        "TAGS=a b",
    ] {
        assert!(output.lines().any(|printed| printed == line), "{line} in {output}");
    }
    assert!(output.contains(&format!("INSTANCE={}", spec.name)), "{output}");
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU, iproute2 and root"]
async fn a_script_gets_the_index_of_a_hotplugged_interface() {
    let mut fixture = KvmFixture::new();
    if !run_in_namespace().await {
        return;
    }
    use std::os::unix::fs::PermissionsExt;
    let script = fixture.base().join("vif");
    let output = fixture.base().join("said");
    let text = format!("#!/bin/sh\necho $INTERFACE $INTERFACE_INDEX > {}\n", output.display());
    std::fs::write(&script, text).expect("writes");
    let executable = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&script, executable).expect("permitted");
    let hv = KvmHypervisor::new(KvmConfig { network_script: Some(script), ..fixture.config() });
    let (spec, disks) = fixture.guest();
    let spec = with_nics(spec, vec![nic(5, NicMode::Bridged, "anything")], |_| {});
    hv.start(&spec, &disks).await.expect("starts");
    // It becomes the instance's first NIC, but gets the second position on the bus.
    let first = nic(6, NicMode::Bridged, "anything");
    let device =
        NewDevice::Nic { nic: first, index: 0, variables: Default::default(), stored: None };
    hv.plug(spec.instance, device).await.expect("added");
    let output = std::fs::read_to_string(&output).expect("the script ran");
    assert_eq!(output, "tap000000060000 0\n");
    hv.kill(spec.instance).await.expect("killed");
}

#[tokio::test]
#[ignore = "needs QEMU, iproute2 and root"]
async fn a_script_that_fails_ends_the_start_and_leaves_nothing() {
    let mut fixture = KvmFixture::new();
    if !run_in_namespace().await {
        return;
    }
    let script = Some(PathBuf::from("/bin/false"));
    let hv = KvmHypervisor::new(KvmConfig { network_script: script, ..fixture.config() });
    let (spec, disks) = fixture.guest();
    let spec = with_nics(spec, vec![nic(4, NicMode::Bridged, "br0")], |_| {});
    let error = hv.start(&spec, &disks).await.expect_err("not connected");
    assert!(error.to_string().contains("could not connect"), "{error}");
    assert!(!sysfs_net("tap000000040000").exists(), "gone");
    assert_eq!(hv.list().await.expect("lists").guests, []);
}

#[tokio::test]
#[ignore = "needs QEMU, iproute2 and root"]
async fn an_mtu_must_fit_the_bridge_and_a_routed_tap_gets_it_with_both_routes() {
    let mut fixture = KvmFixture::new();
    if !run_in_namespace().await {
        return;
    }
    let hv = fixture.hypervisor();
    let (spec, disks) = fixture.guest();
    ip(&["link", "add", "br0", "up", "type", "bridge"]).await;
    let bridged = |mtu| Nic { mtu: Some(mtu), ..nic(7, NicMode::Bridged, "br0") };
    let too_large = with_nics(spec.clone(), vec![bridged(9000)], |_| {});
    let error = hv.validate(&too_large).await.expect_err("the bridge has 1500");
    assert!(error.to_string().starts_with("mtu "), "{error}");

    let spec = with_nics(spec, vec![bridged(1400)], |_| {});
    hv.start(&spec, &disks).await.expect("starts");
    let ip6 = "2001:db8::7".parse().ok();
    let routed = Nic { ip6, mtu: Some(9000), ..nic(8, NicMode::Routed, "") };
    let device =
        NewDevice::Nic { nic: routed, index: 1, variables: Default::default(), stored: None };
    hv.hotplug().expect("supported").plug(spec.instance, device).await.expect("added");

    let read_mtu =
        |name: &str| std::fs::read_to_string(sysfs_net(name).join("mtu")).expect("there");
    assert_eq!(read_mtu("br0"), "1500\n");
    assert_eq!(read_mtu("tap000000080000"), "9000\n");
    for (family, address) in [("-4", "192.0.2.7 "), ("-6", "2001:db8::7 ")] {
        let args = [family, "route", "show", "dev", "tap000000080000"];
        let routes = RealRunner.run(Command::new("/usr/sbin/ip").args(args)).await;
        let routes = routes.expect("ip works").text();
        assert!(routes.contains(address), "{routes}");
    }
    hv.kill(spec.instance).await.expect("killed");
}
