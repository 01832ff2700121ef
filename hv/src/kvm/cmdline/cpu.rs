//! The virtual CPUs of a guest, and more of them while it runs.
//!
//! CPUs are added in the order of their numbers. A machine that is started with that many is then
//! the same, so the target of a migration needs to know nothing else.

use futures_util::future::BoxFuture;
use gantry_model::config::GuestSpec;
use gantry_model::ids::InstanceUuid;
use gantry_model::params::KvmParams;
use gantry_model::units::MiB;

use super::{check, kvm_params};
use crate::contract::capabilities::Enlarge;
use crate::error::HvError;
use crate::kvm::hypervisor::KvmHypervisor;
use crate::kvm::lifecycle::watch::Attached;
use crate::kvm::qmp::machine::{
    DeviceAdd, HotpluggableCpu, Properties, Property, QueryHotpluggableCpus,
};

/// The levels of the x86-64 psABI, each with what it adds to the one before. They suit AMD and
/// Intel alike. AES, PCLMULQDQ and XSAVEOPT are not part of them, but every server of such a level
/// has them. Linux assumes PCLMULQDQ if it finds AES, and does not boot emulated with XSAVE alone.
const LEVELS: [(&str, &str); 3] = [
    ("x86-64-v2", "+aes,+cx16,+lahf-lm,+pclmulqdq,+pni,+popcnt,+sse4.1,+sse4.2,+ssse3"),
    ("x86-64-v3", "+abm,+avx,+avx2,+bmi1,+bmi2,+f16c,+fma,+movbe,+xsave,+xsaveopt"),
    ("x86-64-v4", "+avx512bw,+avx512cd,+avx512dq,+avx512f,+avx512vl"),
];

/// The model that the parameters name, or else that of the guest's group. Empty is QEMU's own.
pub(crate) fn cpu_type<'a>(spec: &GuestSpec, params: &'a KvmParams) -> &'a str {
    let common = usize::from(spec.cpu_level).checked_sub(2).and_then(|at| LEVELS.get(at));
    common.filter(|_| params.cpu_type.is_empty()).map_or(&params.cpu_type, |(name, _)| name)
}

/// The value of `-cpu`. Without `enforce` QEMU leaves out what the node lacks, and a guest that
/// migrates there crashes when it next uses it.
pub(crate) fn model(spec: &GuestSpec, params: &KvmParams) -> Option<String> {
    enforced_model(cpu_type(spec, params))
}

/// The value of `-cpu` for the guest that tests KVM on a node of this level.
///
/// Hardware virtualization passes at least the second level through. Some nested hosts offer a
/// /dev/kvm that does not, and no guest with the default model could start on it.
pub(crate) fn probe_model(cpu_level: u8) -> String {
    let (second_level, _) = LEVELS[0];
    let model = if cpu_level >= 2 { enforced_model(second_level) } else { None };
    model.unwrap_or_else(|| "qemu64".to_owned())
}

/// The CPU features that QEMU misses, from lines such as
/// `host doesn't support requested feature: CPUID.07H:EBX.avx2 [bit 5]`.
pub(crate) fn missing_features(stderr: &str) -> Vec<&str> {
    let features = stderr.lines().filter_map(|line| {
        let (_, feature) = line.split_once("requested feature: ")?;
        let (_, name) = feature.split(' ').next()?.rsplit_once("X.")?;
        Some(name)
    });
    features.collect()
}

fn enforced_model(cpu_type: &str) -> Option<String> {
    let mut parts: Vec<&str> = cpu_type.split_terminator(',').collect();
    let name = *parts.first()?;
    if let Some(level) = LEVELS.iter().position(|(known, _)| *known == name) {
        let features = LEVELS[..=level].iter().map(|(_, features)| *features);
        parts.splice(..1, std::iter::once("qemu64").chain(features));
    }
    if !parts.iter().any(|part| part.starts_with("enforce")) {
        parts.push("enforce=on");
    }
    Some(parts.join(","))
}

/// How many CPUs the machine has room for.
pub(crate) fn most(spec: &GuestSpec, params: &KvmParams) -> u32 {
    spec.vcpus.max(params.max_vcpus)
}

/// The value of `-smp`.
pub(crate) fn smp(spec: &GuestSpec, params: &KvmParams) -> String {
    let mut smp = format!("cpus={}", spec.vcpus);
    let topology = [
        ("maxcpus", if params.max_vcpus > spec.vcpus { params.max_vcpus } else { 0 }),
        ("sockets", params.cpu_sockets),
        ("cores", params.cpu_cores),
        ("threads", params.cpu_threads),
    ];
    for (what, number) in topology.into_iter().filter(|(_, number)| *number > 0) {
        smp.push_str(&format!(",{what}={number}"));
    }
    smp
}

/// The places for CPUs, lowest first. Those in use have a `qom-path`.
async fn places(guest: &Attached) -> Result<Vec<HotpluggableCpu>, HvError> {
    let mut all = guest.execute(QueryHotpluggableCpus).await?;
    let levels = ["socket-id", "die-id", "module-id", "core-id", "thread-id"];
    all.sort_by_key(|place| levels.map(|level| place.props.get(level).copied()));
    Ok(all)
}

fn is_free(place: &HotpluggableCpu) -> bool {
    place.qom_path.is_none()
}

async fn add(guest: &Attached, total: u32) -> Result<(), HvError> {
    let spec = &guest.record().spec;
    let (has, most) = (spec.vcpus, most(spec, kvm_params(spec)?));
    if !(has..=most).contains(&total) {
        let why =
            format!("to {total} CPUs: the guest has {has}, and was started with room for {most}");
        return Err(HvError::NoHotplug { why });
    }
    check(&GuestSpec { vcpus: total, ..spec.clone() })?;
    crate::kvm::migration::post_copy::refuse_hotplug(guest).await?;
    for (index, place) in (0..total).zip(places(guest).await?).filter(|(_, place)| is_free(place)) {
        let mut device: Properties =
            place.props.into_iter().map(|(name, id)| (name, Property::Number(id))).collect();
        device.insert("driver".to_owned(), Property::Text(place.driver));
        device.insert("id".to_owned(), Property::Text(format!("cpu{index}")));
        guest.execute(DeviceAdd(device)).await?;
    }
    Ok(())
}

impl Enlarge for KvmHypervisor {
    fn add_vcpus(&self, instance: InstanceUuid, total: u32) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.on_guest(instance, async move |guest| {
            let added = add(guest, total).await;
            // Also after a failure, which may have added some.
            let n_used = places(guest).await?.iter().filter(|place| !is_free(place)).count();
            let vcpus = u32::try_from(n_used).unwrap_or(total);
            added.and(self.remember(guest, |record| record.spec.vcpus = vcpus).await)
        }))
    }

    fn add_memory(&self, instance: InstanceUuid, total: MiB) -> BoxFuture<'_, Result<(), HvError>> {
        Box::pin(self.on_guest(instance, async move |guest| self.add_dimm(guest, total).await))
    }
}
