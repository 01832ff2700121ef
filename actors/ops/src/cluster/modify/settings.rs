//! Changes to the cluster settings that can be checked without looking at nodes or instances.

use std::collections::BTreeSet;

use gantry_model::config::cloud_init::CloudInit;
use gantry_model::config::disks::check_group_name;
use gantry_model::config::images::{check_image_location, image_name_of};
use gantry_model::config::os::{ListChange, OsSettings, split_variant};
use gantry_model::config::{COLLECTORS, Cluster, ClusterSettings, Collector};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{ClusterSetParams, PARAMETER_DEFAULT};
use gantry_model::params::{HvOverrides, HypervisorKind, is_normalized_abs_path};

use crate::steps::os_parameters::OS_IMAGE;
use crate::steps::parameters::{change_diskparams, change_hvparam, change_ndparams, change_states};
use crate::wrong_input;

/// Checks the image locations. This runs at submission, because a job that is refused later would
/// still show a password in a URL.
pub(super) fn check_images(op: &ClusterSetParams) -> Result<(), Fault> {
    let os_images = op.osparams.iter().flatten().filter_map(|(_, params)| params.get(OS_IMAGE));
    let os_images = os_images.filter(|image| image.contains("://")).map(|url| (OS_IMAGE, url));
    let cluster_images =
        [("install_image", &op.install_image), ("zeroing_image", &op.zeroing_image)];
    let cluster_images = cluster_images
        .into_iter()
        .filter_map(|(field, location)| Some((field, location.as_ref()?)));
    for (field, location) in cluster_images.chain(os_images) {
        if !location.is_empty() {
            check_image_location(location)
                .map_err(|accepted| wrong_input(format!("{field} must be {accepted}")))?;
        }
    }
    Ok(())
}

fn set<T: Clone>(field: &mut T, value: &Option<T>) {
    if let Some(value) = value {
        field.clone_from(value);
    }
}

/// Like [`set`], but an empty string removes the value.
fn set_or_remove(field: &mut Option<String>, value: &Option<String>) {
    set(field, &value.as_ref().map(|text| Some(text.clone()).filter(|text| !text.is_empty())));
}

/// Keeps the order, because the first entry is the default.
fn without_repeats<T: Copy + Ord>(list: &[T]) -> Vec<T> {
    let mut seen = BTreeSet::new();
    list.iter().copied().filter(|entry| seen.insert(*entry)).collect()
}

/// Returns a copy of `old` with the opcode's settings applied.
pub(super) fn apply(op: &ClusterSetParams, old: &Cluster) -> Result<Cluster, Fault> {
    check_lists(op)?;
    check_names_and_paths(op)?;
    let mut new = old.clone();
    set(&mut new.candidate_pool_size, &op.candidate_pool_size);
    set(&mut new.max_running_jobs, &op.max_running_jobs);
    set(&mut new.max_jobs_per_user, &op.max_jobs_per_user);
    set(&mut new.max_tracked_jobs, &op.max_tracked_jobs);
    set(&mut new.enabled_hypervisors, &op.enabled_hypervisors.as_deref().map(without_repeats));
    set(
        &mut new.enabled_disk_templates,
        &op.enabled_disk_templates.as_deref().map(without_repeats),
    );
    set(&mut new.mac_prefix, &op.mac_prefix.map(|prefix| prefix.to_string()));
    let trim_slashes = |path: &String| path.trim_end_matches('/').to_owned();
    set(&mut new.file_storage_dir, &op.file_storage_dir.as_ref().map(trim_slashes));
    set(&mut new.shared_file_storage_dir, &op.shared_file_storage_dir.as_ref().map(trim_slashes));
    let settings = &mut new.settings;
    set(&mut settings.auto_failover, &op.auto_failover);
    change_balancing(op, settings)?;
    set(&mut settings.bin.time, &op.bin_time.map(|time| time.0));
    set(&mut settings.bin.is_for_ganeti, &op.bin_for_ganeti);
    set(&mut settings.job_placement, &op.job_placement);
    set(&mut settings.default_iallocator, &op.default_iallocator);
    set(&mut settings.default_iallocator_params, &op.default_iallocator_params);
    set(&mut settings.maintain_node_health, &op.maintain_node_health);
    set(&mut settings.prealloc_wipe_disks, &op.prealloc_wipe_disks);
    set(&mut settings.user_shutdown, &op.enabled_user_shutdown);
    set(&mut settings.no_etc_hosts, &op.modify_etc_hosts.map(|modifies| !modifies));
    set(&mut settings.gluster_storage_dir, &op.gluster_storage_dir);
    set(&mut settings.install_image, &op.install_image);
    set(&mut settings.zeroing_image, &op.zeroing_image);
    set(&mut settings.compression_tools, &op.compression_tools);
    set(&mut settings.reserved_lvs, &op.reserved_lvs);
    set_or_remove(&mut settings.vg_name, &op.vg_name);
    set_or_remove(&mut settings.drbd_helper, &op.drbd_helper);
    change_ndparams(&mut settings.ndparams, op.ndparams.as_ref())?;
    settings.ndparams.check_for_cluster().map_err(crate::wrong_input)?;
    change_diskparams(&mut settings.diskparams, op.diskparams.as_ref())?;
    change_states(
        &mut settings.hv_state,
        &mut settings.disk_state,
        op.hv_state.as_ref(),
        op.disk_state.as_ref(),
    )?;
    change_uids(op, &mut settings.uid_pool);
    change_os(op, &mut settings.os)?;
    change_collectors(op, settings)?;
    Ok(new)
}

fn change_balancing(op: &ClusterSetParams, settings: &mut ClusterSettings) -> Result<(), Fault> {
    if let Some(text) = &op.balance_schedule {
        let schedule = (text != "none").then(|| text.parse()).transpose();
        settings.balance_schedule =
            schedule.map_err(|error| wrong_input(format!("balance_schedule: {error}")))?;
    }
    if let Some(text) = &op.balance_time_zone {
        let zone = text.parse().map_err(|error| wrong_input(format!("balance_time_zone: {error}")));
        settings.balance_time_zone = Some(zone?);
    }
    Ok(())
}

fn change_collectors(op: &ClusterSetParams, settings: &mut ClusterSettings) -> Result<(), Fault> {
    let mut change = |name: &String, change: &dyn Fn(Collector) -> Collector| {
        if !COLLECTORS.contains(&name.as_str()) {
            let choices = COLLECTORS.join(", ");
            return Err(wrong_input(format!(
                "{name:?} is not a data collector; choose from {choices}"
            )));
        }
        settings.collectors.insert(name.clone(), change(settings.collector(name)));
        Ok(())
    };
    for (name, active) in op.enabled_data_collectors.iter().flatten() {
        change(name, &|old| Collector { active: *active, ..old })?;
    }
    for (name, micros) in op.data_collector_interval.iter().flatten() {
        let seconds =
            u32::try_from(micros / 1_000_000).ok().filter(|seconds| (1..=3600).contains(seconds));
        let out_of_range =
            || wrong_input(format!("the interval of {name} must be 1 to 3600 seconds"));
        let interval_s = seconds.ok_or_else(out_of_range)?;
        change(name, &|old| Collector { interval_s, ..old })?;
    }
    Ok(())
}

fn change_os_hvp(
    by_hypervisor: &mut Vec<HvOverrides>,
    kind: &str,
    changes: &std::collections::BTreeMap<String, String>,
) -> Result<(), Fault> {
    let refuse = |reason: String| wrong_input(format!("os_hvp: {reason}"));
    let kind = HypervisorKind::from_name(kind)
        .ok_or_else(|| refuse(format!("{kind:?} is not a hypervisor")))?;
    let index = by_hypervisor.iter().position(|entry| entry.kind() == kind);
    let mut overrides =
        index.map_or_else(|| HvOverrides::none(kind), |index| by_hypervisor.remove(index));
    for (name, value) in changes {
        change_hvparam(&mut overrides, name, value).map_err(|error| refuse(error.to_string()))?;
    }
    if !overrides.rows().is_empty() {
        by_hypervisor.push(overrides);
    }
    by_hypervisor.sort_by_key(|entry| entry.kind().as_str());
    Ok(())
}

/// Checks the syntax of an OS name. The OS need not be installed yet.
pub(super) fn check_os_name(field: &str, os: &str) -> Result<(), Fault> {
    match split_variant(os).0 {
        name if name.is_empty() || name.starts_with('.') || name.contains('/') => {
            Err(wrong_input(format!("{field}: {os:?} is not the name of an OS")))
        }
        _ if image_name_of(os).is_some_and(|name| name.contains(char::is_uppercase)) => {
            Err(wrong_input(format!("{field}: the names of images are in lower case, not {os:?}")))
        }
        _ => Ok(()),
    }
}

fn change_os(op: &ClusterSetParams, settings: &mut OsSettings) -> Result<(), Fault> {
    let lists = [
        ("hidden_os", &mut settings.hidden, &op.hidden_os),
        ("blacklisted_os", &mut settings.blacklisted, &op.blacklisted_os),
    ];
    for (field, list, changes) in lists {
        for (change, os) in changes.iter().flatten() {
            check_os_name(field, os)?;
            list.retain(|entry| entry != os);
            if *change == ListChange::Add {
                list.push(os.clone());
            }
        }
        list.sort();
    }
    for (os, changes) in op.osparams.iter().flatten() {
        check_os_name("osparams", os)?;
        if changes.contains_key(OS_IMAGE) {
            return Err(wrong_input(format!("osparams: only an instance can have {OS_IMAGE}")));
        }
        let parameters = settings.parameters.entry(os.clone()).or_default();
        parameters.extend(changes.clone());
        parameters.retain(|_, value| value != PARAMETER_DEFAULT);
    }
    settings.parameters.retain(|_, parameters| !parameters.is_empty());
    for (os, changes) in op.os_hvp.iter().flatten() {
        check_os_name("os_hvp", os)?;
        let overrides = settings.hvparams.entry(os.clone()).or_default();
        for (kind, changes) in changes {
            change_os_hvp(overrides, kind, changes)?;
        }
    }
    settings.hvparams.retain(|_, overrides| !overrides.is_empty());
    let changed = op.osparams.iter().flatten().map(|(os, _)| os);
    for os in changed.filter(|os| image_name_of(os).is_some()) {
        let parsed =
            CloudInit::from_parameters(&settings.effective_parameters(os, &Default::default()));
        parsed.map_err(|error| wrong_input(error.to_string()))?;
    }
    Ok(())
}

fn check_lists(op: &ClusterSetParams) -> Result<(), Fault> {
    if op.enabled_hypervisors.as_ref().is_some_and(Vec::is_empty) {
        return Err(wrong_input("enabled_hypervisors must not be empty"));
    }
    if op.enabled_disk_templates.as_ref().is_some_and(Vec::is_empty) {
        return Err(wrong_input("enabled_disk_templates must not be empty"));
    }
    let pools =
        [("uid_pool", &op.uid_pool), ("add_uids", &op.add_uids), ("remove_uids", &op.remove_uids)];
    for (field, ranges) in pools {
        if let Some((lower, higher)) =
            ranges.iter().flatten().find(|(lower, higher)| lower > higher)
        {
            return Err(wrong_input(format!(
                "{field}: the range {lower}-{higher} does not ascend"
            )));
        }
    }
    Ok(())
}

fn check_names_and_paths(op: &ClusterSetParams) -> Result<(), Fault> {
    if let Some(name) = op.vg_name.as_ref().filter(|name| !name.is_empty()) {
        check_group_name(name)
            .map_err(|reason| wrong_input(format!("vg_name: {name:?} {reason}")))?;
    }
    let directories = [
        ("file_storage_dir", &op.file_storage_dir),
        ("shared_file_storage_dir", &op.shared_file_storage_dir),
    ];
    for (field, path) in directories {
        let is_valid =
            |path: &&String| path.is_empty() || is_normalized_abs_path(path.trim_end_matches('/'));
        if let Some(path) = path.as_ref().filter(|path| !is_valid(path)) {
            return Err(wrong_input(format!("{field}: {path:?} is not an absolute path")));
        }
    }
    for text in op.reserved_lvs.iter().flatten() {
        crate::verify::reserved_lv_pattern(text)
            .map_err(|reason| wrong_input(format!("reserved_lvs: {text:?}: {reason}")))?;
    }
    let paths =
        [("drbd_helper", &op.drbd_helper), ("gluster_storage_dir", &op.gluster_storage_dir)];
    for (field, path) in paths {
        if let Some(path) =
            path.as_ref().filter(|path| !path.is_empty() && !is_normalized_abs_path(path))
        {
            return Err(wrong_input(format!("{field}: {path:?} is not an absolute path")));
        }
    }
    Ok(())
}

/// Applies the changes to the UID pool so that no added range overlaps another range.
fn change_uids(op: &ClusterSetParams, pool: &mut Vec<(u32, u32)>) {
    let remove = |pool: &mut Vec<(u32, u32)>, (from, to): (u32, u32)| {
        let remainders = pool.iter().flat_map(|&(lower, higher)| {
            let below = (lower < from).then(|| (lower, higher.min(from - 1)));
            let above = (higher > to).then(|| (lower.max(to + 1), higher));
            below.into_iter().chain(above)
        });
        *pool = remainders.collect();
    };
    if op.uid_pool.is_some() {
        pool.clear();
    }
    for range in op.uid_pool.iter().chain(&op.add_uids).flatten() {
        remove(pool, *range);
        pool.push(*range);
    }
    for range in op.remove_uids.iter().flatten() {
        remove(pool, *range);
    }
    pool.sort_unstable();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_ids_are_added_once_and_removed_from_the_middle_of_a_range() {
        let add_uids = Some(vec![(15, 30)]);
        let remove_uids = Some(vec![(12, 12), (0, 10)]);
        let mut pool = vec![(10, 20), (u32::MAX, u32::MAX)];
        change_uids(&ClusterSetParams { add_uids, remove_uids, ..Default::default() }, &mut pool);
        assert_eq!(pool, [(11, 11), (13, 14), (15, 30), (u32::MAX, u32::MAX)]);
    }
}
