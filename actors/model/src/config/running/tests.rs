//! Tests of what waits for a restart, and of what a migration carries along.

use serde_json::json;
use uuid::Uuid;

use super::{Grants, GuestSettings};
use crate::config::cloud_init::CloudInit;
use crate::config::firewall::AntiSpoof;
use crate::config::metadata::Metadata;
use crate::config::{DiskLocation, DiskMode, GuestSpec, Nic, NicMode, Volume};
use crate::ids::{DiskUuid, InstanceUuid, NetworkUuid, RunEpoch};
use crate::names::InstanceName;
use crate::params::{
    DiskCache, ExternalParams, HvParams, KvmParams, ParamKind, ParamRef, XenHvmParams, XenPvmParams,
};
use crate::rpc::calls::Hotplug;
use crate::units::MiB;

/// A KVM guest with one disk and one NIC.
pub(crate) fn spec() -> GuestSpec {
    let instance = InstanceUuid(Uuid::from_u128(1));
    let disk = Volume {
        uuid: DiskUuid(Uuid::from_u128(2)),
        instance,
        index: 0,
        size: MiB(64),
        mode: DiskMode::Rw,
        replica: None,
        firmware: None,
        location: DiskLocation::File { path: "/srv/disk0".into() },
    };
    let nic = json!({
        "uuid": Uuid::from_u128(3),
        "mac": "aa:00:00:00:00:01",
        "nicparams": { "mode": "bridged", "link": "br0", "vlan": "" },
    });
    let nic: Nic = serde_json::from_value(nic).expect("a NIC");
    let spec = json!({
        "instance": instance,
        "name": InstanceName::new("web1").expect("a name"),
        "hvparams": HvParams::from(KvmParams::default()),
        "memory": MiB(128),
        "vcpus": 1,
        "disks": [disk],
        "nics": [nic],
        "epoch": RunEpoch(1),
        "tags": [],
        "uid_pool": [],
        "networks": {},
        "dimms": [],
        "cpu_level": 2,
    });
    serde_json::from_value(spec).expect("a spec")
}

fn changed(change: impl FnOnce(&mut GuestSpec)) -> GuestSpec {
    let mut spec = spec();
    change(&mut spec);
    spec
}

fn with_params(change: impl FnOnce(&mut KvmParams)) -> GuestSpec {
    let mut params = KvmParams::default();
    change(&mut params);
    GuestSpec { hvparams: params.into(), ..spec() }
}

fn granted(spec: &GuestSpec) -> Grants {
    let mut grants = Grants::default();
    grants.record_start(spec);
    grants
}

fn pending(running: &GuestSpec, configured: &GuestSpec) -> Vec<String> {
    let changes = GuestSettings::new(running).pending_changes(configured);
    changes.iter().map(ToString::to_string).collect()
}

#[test]
fn what_the_guest_sees_is_pending_and_migrates_as_it_runs() {
    let second = Volume { uuid: DiskUuid(Uuid::from_u128(4)), index: 1, ..spec().disks.remove(0) };
    let cloud_init = Box::new(CloudInit { user: Some("ann".into()), ..CloudInit::default() });
    for (configured, expected) in [
        (changed(|spec| spec.vcpus = 2), "be/vcpus from 1 to 2"),
        (changed(|spec| spec.memory = MiB(256)), "be/maxmem from 128 to 256"),
        (with_params(|params| params.max_vcpus = 16), "hv/max_vcpus from 0 to 16"),
        (with_params(|params| params.kernel_args.clear()), "hv/kernel_args from ro to none"),
        (
            with_params(|params| params.vnc_bind_address = "::".into()),
            "hv/vnc_bind_address from none to ::",
        ),
        (changed(|spec| spec.cloud_init = Some(cloud_init)), "cloud_init.user from none to ann"),
        (changed(|spec| spec.disks[0].mode = DiskMode::Ro), "disk/0/mode from rw to ro"),
        (changed(|spec| spec.disks.push(second)), "disk/1 from absent to present"),
    ] {
        assert_eq!(pending(&spec(), &configured), [expected]);
        assert_eq!(
            spec().for_migration(&configured, &granted(&spec())),
            Some(spec()),
            "{expected}"
        );
    }
}

#[test]
fn current_values_are_never_pending_and_reach_the_target() {
    for configured in [
        changed(|spec| spec.epoch = RunEpoch(2)),
        changed(|spec| spec.tags.push("web".into())),
        changed(|spec| spec.disks[0].size = MiB(65)),
        changed(|spec| spec.nics[0].name = Some("front".into())),
        changed(|spec| spec.nics[0].firewall.rules = Some(Vec::new())),
        with_params(|params| params.migration_downtime = 100),
    ] {
        assert!(pending(&spec(), &configured).is_empty(), "{configured:?}");
        assert_eq!(spec().for_migration(&configured, &Grants::default()), Some(configured));
    }
}

#[test]
fn values_of_the_host_are_pending_until_a_migration() {
    let vnc = |address: &str| with_params(|params| params.vnc_bind_address = address.into());
    let kernel = |path: &str| with_params(|params| params.kernel_path = path.into());
    for (running, configured) in [
        (spec(), with_params(|params| params.disk_cache = DiskCache::None)),
        (spec(), changed(|spec| spec.nics[0].nicparams.link = Some("br1".into()))),
        (vnc("192.0.2.1"), vnc("192.0.2.2")),
        (spec(), changed(|spec| spec.limits.disk_read_iops = 9)),
        (kernel("/boot/old"), kernel("/boot/new")),
    ] {
        assert_eq!(pending(&running, &configured).len(), 1, "{configured:?}");
        assert_eq!(running.for_migration(&configured, &Grants::default()), Some(configured));
    }
}

#[test]
fn the_target_gets_no_file_device_or_address_that_is_not_configured() {
    let foreign = ParamRef::Text("/foreign");
    let texts = ["kvm_extra", "pci_pass", "provider_options", "usb_devices", "bootloader_args"];
    for defaults in [
        HvParams::from(KvmParams::default()),
        HvParams::from(XenPvmParams::default()),
        HvParams::from(XenHvmParams::default()),
        HvParams::from(ExternalParams::default()),
    ] {
        let configured = GuestSpec { hvparams: defaults, ..spec() };
        for declared in configured.hvparams.kind().specs() {
            let name = declared.name;
            let is_path = matches!(
                declared.kind,
                ParamKind::Path | ParamKind::RequiredPath | ParamKind::Medium | ParamKind::Listen
            );
            if !is_path && !texts.contains(&name) {
                continue;
            }
            let mut running = configured.clone();
            assert!(running.hvparams.put(name, foreign), "{name}");
            let refused = GuestSettings::new(&running)
                .find_unconfigured_resource(&configured.hvparams, &Grants::default());
            let expected = refused.is_none().then(|| configured.clone());
            assert_eq!(running.for_migration(&configured, &Grants::default()), expected, "{name}");
            let grants = granted(&running);
            let settings = GuestSettings::new(&running);
            assert_eq!(settings.find_unconfigured_resource(&configured.hvparams, &grants), None);
            let expected = if refused.is_some() { &running } else { &configured };
            assert_eq!(running.for_migration(&configured, &grants).as_ref(), Some(expected));
            assert!(running.for_migration(&running, &Grants::default()).is_some(), "{name}");
        }
    }
}

#[test]
fn a_guest_without_a_display_brings_no_settings_for_one() {
    let running = with_params(|params| params.vnc_password_file = "/foreign".into());
    let configured = with_params(|params| params.vnc_bind_address = "::1".into());
    assert_eq!(running.for_migration(&configured, &Grants::default()), Some(spec()));
}

#[test]
fn a_stored_iso_migrates_although_it_is_not_configured() {
    let running = with_params(|params| params.cdrom_image_path = "image:debian".into());
    assert_eq!(running.for_migration(&spec(), &Grants::default()), Some(running));
}

#[test]
fn the_target_gets_no_nic_network_or_route_that_is_not_configured() {
    let routed = |ip: &str| {
        changed(|spec| {
            spec.nics[0].nicparams.mode = Some(NicMode::Routed);
            spec.nics[0].ip = ip.parse().ok();
        })
    };
    let without_nic = changed(|spec| spec.nics.clear());
    let removed = format!("nic/{} from present to absent", Uuid::from_u128(3));
    assert_eq!(pending(&spec(), &without_nic), [removed]);
    for (running, configured) in [
        (spec(), without_nic),
        (changed(|spec| spec.nics[0].network = Some(NetworkUuid(Uuid::from_u128(5)))), spec()),
        (routed("192.0.2.1"), routed("192.0.2.7")),
    ] {
        assert!(
            GuestSettings::new(&running).has_unconfigured_nic(&configured.nics, &Grants::default())
        );
        assert_eq!(running.for_migration(&configured, &granted(&configured)), None);
        let mut grants = granted(&running);
        if configured.nics.is_empty() {
            grants.record_removed_nic(running.nics[0].clone());
        }
        assert!(!GuestSettings::new(&running).has_unconfigured_nic(&configured.nics, &grants));
        assert_eq!(running.for_migration(&configured, &grants), Some(running));
    }
}

#[test]
fn a_nic_does_not_migrate_to_a_link_that_is_meant_for_another_address() {
    let configured = changed(|spec| {
        spec.nics[0].ip = "192.0.2.7".parse().ok();
        spec.nics[0].nicparams.link = Some("br1".into());
    });
    let settings = GuestSettings::new(&spec());
    assert!(settings.has_unconfigured_nic(&configured.nics, &Grants::default()));
    assert_eq!(spec().for_migration(&configured, &granted(&spec())), Some(spec()));
}

#[test]
fn the_source_cannot_choose_addresses_or_an_mtu() {
    let grants = granted(&spec());
    for forged in [
        changed(|spec| spec.nics[0].mac.0[5] = 2),
        changed(|spec| spec.nics[0].ip = "192.0.2.7".parse().ok()),
        changed(|spec| spec.nics[0].mtu = Some(576)),
    ] {
        assert!(GuestSettings::new(&forged).has_unconfigured_nic(&spec().nics, &grants));
        assert_eq!(forged.for_migration(&spec(), &grants), None);
    }
}

#[test]
fn the_source_cannot_drop_a_password_or_the_firewall_of_a_removed_nic() {
    let open = with_params(|params| params.vnc_bind_address = "::1".into());
    let protected = with_params(|params| {
        params.vnc_bind_address = "::1".into();
        params.vnc_password_file = "/password".into();
    });
    assert_eq!(open.for_migration(&spec(), &granted(&protected)), None);
    let filtered = changed(|spec| spec.nics[0].firewall.antispoof = Some(AntiSpoof::Ip));
    let without_nic = changed(|spec| spec.nics.clear());
    assert_eq!(spec().for_migration(&without_nic, &granted(&filtered)), None);
    assert!(GuestSettings::new(&spec()).has_unconfigured_nic(&[], &granted(&filtered)));
    let mut grants = granted(&spec());
    grants.record_removed_nic(filtered.nics[0].clone());
    assert_eq!(spec().for_migration(&without_nic, &grants), Some(filtered));
}

#[test]
fn a_hotplugged_cd_is_granted_until_the_next_boot() {
    let running = with_params(|params| params.cdrom_image_path = "/a.iso".into());
    let in_epoch = |epoch| GuestSpec { epoch: RunEpoch(epoch), ..spec() };
    let mut grants = granted(&spec());
    grants.record_hotplug(&Hotplug::Medium { drive: 0, medium: "/a.iso".into() });
    // The guest migrates and is resumed.
    grants.record_spec(&in_epoch(2));
    grants.record_start(&in_epoch(2));
    assert!(running.for_migration(&spec(), &grants).is_some());
    grants.record_start(&in_epoch(3));
    assert_eq!(running.for_migration(&spec(), &grants), None);
}

#[test]
fn the_settings_of_an_ordinary_guest_are_small() {
    let n_bytes = GuestSettings::new(&spec()).n_bytes();
    assert!(n_bytes < 256, "{n_bytes}");
}

#[test]
fn a_nic_migrates_with_its_old_addresses_and_mtu_and_the_new_firewall() {
    let running = changed(|spec| {
        spec.nics[0].ip = "192.0.2.7".parse().ok();
        spec.nics[0].mtu = Some(1_400);
    });
    let configured = changed(|spec| {
        spec.nics[0].ip = "192.0.2.8".parse().ok();
        spec.nics[0].ip6 = "2001:db8::8".parse().ok();
        spec.nics[0].firewall.antispoof = Some(AntiSpoof::Ip);
    });
    let mut expected = running.clone();
    expected.nics[0].firewall.antispoof = Some(AntiSpoof::Ip);
    assert_eq!(running.for_migration(&configured, &granted(&running)), Some(expected));
}

#[test]
fn the_machine_is_never_pending_and_migrates_as_it_runs() {
    let configured = changed(|spec| spec.machine.identity.generation = Some(Uuid::from_u128(9)));
    assert!(pending(&spec(), &configured).is_empty());
    assert_eq!(spec().for_migration(&configured, &Grants::default()), Some(spec()));
}

#[test]
fn a_request_for_a_start_is_not_pending_and_does_not_reach_the_target() {
    let configured = with_params(|params| params.cdrom_boot_once = true);
    assert!(pending(&spec(), &configured).is_empty());
    assert_eq!(spec().for_migration(&configured, &Grants::default()), Some(spec()));
}

#[test]
fn a_disk_that_is_not_configured_never_reaches_the_target() {
    assert_eq!(spec().for_migration(&changed(|spec| spec.disks.clear()), &Grants::default()), None);
}

#[test]
fn what_a_migration_writes_down_is_not_pending() {
    let hvparams = spec().hvparams.with_machine("pc-i440fx-7.2").with_accelerator("kvm");
    let migrated = GuestSpec { hvparams, cpu_level: 1, ..spec() };
    assert!(pending(&migrated, &spec()).is_empty());
    let q35 = with_params(|params| params.machine_version = "q35".into());
    assert_eq!(pending(&migrated, &q35), ["hv/machine_version from pc-i440fx-7.2 to q35"]);
}

#[test]
fn long_values_are_compared_but_not_reported() {
    let with_user_data = |last: &str| {
        let user_data = "x".repeat(60_000) + last;
        let cloud_init = Box::new(CloudInit { user_data, ..CloudInit::default() });
        changed(|spec| spec.cloud_init = Some(cloud_init))
    };
    assert!(GuestSettings::new(&with_user_data("a")).n_bytes() < 1_000);
    assert_eq!(pending(&with_user_data("a"), &with_user_data("b")).len(), 1);
}

#[test]
fn private_parameters_are_not_reported() {
    let private = [("password".to_owned(), "secret".to_owned())].into_iter().collect();
    let metadata = Box::new(Metadata { private, ..Metadata::default() });
    let with_secret = changed(|spec| spec.metadata = Some(metadata));
    assert_eq!(GuestSettings::new(&with_secret), GuestSettings::new(&spec()));
}
