//! Changes to the cluster settings that can be checked without looking at nodes or instances.

use std::collections::BTreeSet;

use gantry_model::config::cloud_init::CloudInit;
use gantry_model::config::disks::check_group_name;
use gantry_model::config::images::{check_place, image_of};
use gantry_model::config::os::{ListChange, OsSettings, split_variant};
use gantry_model::config::{COLLECTORS, Cluster, ClusterSettings, Collector};
use gantry_model::errors::Fault;
use gantry_model::opcodes::{ClusterSetParams, PARAMETER_DEFAULT};
use gantry_model::params::{HvOverrides, HypervisorKind, is_plain_path};

use crate::steps::os_parameters::OS_IMAGE;
use crate::steps::parameters::{change_diskparams, change_hvparam, change_ndparams, change_states};
use crate::wrong_input;

/// Checks the image locations. This runs at submission, because a job that is refused later would
/// still show a password in a URL.
pub(super) fn check_images(op: &ClusterSetParams) -> Result<(), Fault> {
    let of_systems = op.osparams.iter().flatten().filter_map(|(_, own)| own.get(OS_IMAGE));
    let of_systems = of_systems.filter(|it| it.contains("://")).map(|it| (OS_IMAGE, it));
    let own = [("install_image", &op.install_image), ("zeroing_image", &op.zeroing_image)];
    let own = own.into_iter().filter_map(|(field, place)| Some((field, place.as_ref()?)));
    own.chain(of_systems).filter(|(_, place)| !place.is_empty()).try_for_each(|(field, place)| {
        check_place(place).map_err(|accepted| wrong_input(format!("{field} must be {accepted}")))
    })
}

fn set<T: Clone>(own: &mut T, given: &Option<T>) {
    if let Some(given) = given {
        own.clone_from(given);
    }
}

/// Like [`set`], but an empty string removes the value.
fn set_or_remove(own: &mut Option<String>, given: &Option<String>) {
    set(own, &given.as_ref().map(|text| Some(text.clone()).filter(|text| !text.is_empty())));
}

/// Returns a copy of `old` with the opcode's settings applied.
pub(super) fn changed(op: &ClusterSetParams, old: &Cluster) -> Result<Cluster, Fault> {
    check_lists(op)?;
    check_texts(op)?;
    let mut new = old.clone();
    set(&mut new.candidate_pool_size, &op.candidate_pool_size);
    set(&mut new.max_running_jobs, &op.max_running_jobs);
    set(&mut new.max_jobs_per_user, &op.max_jobs_per_user);
    set(&mut new.max_tracked_jobs, &op.max_tracked_jobs);
    set(&mut new.enabled_hypervisors, &op.enabled_hypervisors);
    set(&mut new.enabled_disk_templates, &op.enabled_disk_templates);
    set(&mut new.mac_prefix, &op.mac_prefix.map(|prefix| prefix.to_string()));
    let plain = |path: &String| path.trim_end_matches('/').to_owned();
    set(&mut new.file_storage_dir, &op.file_storage_dir.as_ref().map(plain));
    set(&mut new.shared_file_storage_dir, &op.shared_file_storage_dir.as_ref().map(plain));
    let own = &mut new.settings;
    set(&mut own.auto_failover, &op.auto_failover);
    set(&mut own.job_placement, &op.job_placement);
    set(&mut own.default_iallocator, &op.default_iallocator);
    set(&mut own.default_iallocator_params, &op.default_iallocator_params);
    set(&mut own.maintain_node_health, &op.maintain_node_health);
    set(&mut own.prealloc_wipe_disks, &op.prealloc_wipe_disks);
    set(&mut own.user_shutdown, &op.enabled_user_shutdown);
    set(&mut own.no_etc_hosts, &op.modify_etc_hosts.map(|modifies| !modifies));
    set(&mut own.gluster_storage_dir, &op.gluster_storage_dir);
    set(&mut own.install_image, &op.install_image);
    set(&mut own.zeroing_image, &op.zeroing_image);
    set(&mut own.compression_tools, &op.compression_tools);
    set(&mut own.reserved_lvs, &op.reserved_lvs);
    set_or_remove(&mut own.vg_name, &op.vg_name);
    set_or_remove(&mut own.drbd_helper, &op.drbd_helper);
    change_ndparams(&mut own.ndparams, op.ndparams.as_ref())?;
    change_diskparams(&mut own.diskparams, op.diskparams.as_ref())?;
    let given = (op.hv_state.as_ref(), op.disk_state.as_ref());
    change_states((&mut own.hv_state, &mut own.disk_state), given)?;
    change_uids(op, &mut own.uid_pool);
    change_os(op, &mut own.os)?;
    change_collectors(op, own)?;
    Ok(new)
}

fn change_collectors(op: &ClusterSetParams, own: &mut ClusterSettings) -> Result<(), Fault> {
    let mut change = |name: &String, change: &dyn Fn(Collector) -> Collector| {
        if !COLLECTORS.contains(&name.as_str()) {
            let all = COLLECTORS.join(", ");
            return Err(wrong_input(format!(
                "{name:?} is not a data collector; choose from {all}"
            )));
        }
        own.collectors.insert(name.clone(), change(own.collector(name)));
        Ok(())
    };
    for (name, active) in op.enabled_data_collectors.iter().flatten() {
        change(name, &|old| Collector { active: *active, ..old })?;
    }
    for (name, micros) in op.data_collector_interval.iter().flatten() {
        let seconds = u32::try_from(micros / 1_000_000).ok().filter(|it| (1..=3600).contains(it));
        let refused = || wrong_input(format!("the interval of {name} must be 1 to 3600 seconds"));
        let interval_s = seconds.ok_or_else(refused)?;
        change(name, &|old| Collector { interval_s, ..old })?;
    }
    Ok(())
}

fn change_os_hvp(
    all: &mut Vec<HvOverrides>,
    kind: &str,
    changes: &std::collections::BTreeMap<String, String>,
) -> Result<(), Fault> {
    let refuse = |why: String| wrong_input(format!("os_hvp: {why}"));
    let kind = HypervisorKind::from_word(kind)
        .ok_or_else(|| refuse(format!("{kind:?} is not a hypervisor")))?;
    let place = all.iter().position(|it| it.kind() == kind);
    let mut own = place.map_or_else(|| HvOverrides::none(kind), |place| all.remove(place));
    for (name, value) in changes {
        change_hvparam(&mut own, name, value).map_err(|error| refuse(error.to_string()))?;
    }
    all.extend(Some(own).filter(|own| !own.rows().is_empty()));
    all.sort_by_key(|it| it.kind().as_str());
    Ok(())
}

/// Checks the syntax of an OS name. The OS need not be installed yet.
pub(super) fn check_os_name(field: &str, os: &str) -> Result<(), Fault> {
    match split_variant(os).0 {
        name if name.is_empty() || name.starts_with('.') || name.contains('/') => {
            Err(wrong_input(format!("{field}: {os:?} is not the name of an OS")))
        }
        _ if image_of(os).is_some_and(|name| name.contains(char::is_uppercase)) => {
            Err(wrong_input(format!("{field}: the names of images are in lower case, not {os:?}")))
        }
        _ => Ok(()),
    }
}

fn change_os(op: &ClusterSetParams, own: &mut OsSettings) -> Result<(), Fault> {
    let lists = [
        ("hidden_os", &mut own.hidden, &op.hidden_os),
        ("blacklisted_os", &mut own.blacklisted, &op.blacklisted_os),
    ];
    for (field, list, changes) in lists {
        for (change, os) in changes.iter().flatten() {
            check_os_name(field, os)?;
            list.retain(|it| it != os);
            list.extend((*change == ListChange::Add).then(|| os.clone()));
        }
        list.sort();
    }
    for (os, changes) in op.osparams.iter().flatten() {
        check_os_name("osparams", os)?;
        if changes.contains_key(OS_IMAGE) {
            return Err(wrong_input(format!("osparams: only an instance can have {OS_IMAGE}")));
        }
        let parameters = own.parameters.entry(os.clone()).or_default();
        parameters.extend(changes.clone());
        parameters.retain(|_, value| value != PARAMETER_DEFAULT);
    }
    own.parameters.retain(|_, parameters| !parameters.is_empty());
    for (os, changes) in op.os_hvp.iter().flatten() {
        check_os_name("os_hvp", os)?;
        let all = own.hvparams.entry(os.clone()).or_default();
        changes.iter().try_for_each(|(kind, changes)| change_os_hvp(all, kind, changes))?;
    }
    own.hvparams.retain(|_, all| !all.is_empty());
    let changed = op.osparams.iter().flatten().map(|(os, _)| os);
    for os in changed.filter(|os| image_of(os).is_some()) {
        let read = CloudInit::from_parameters(&own.filled(os, &Default::default()));
        read.map_err(|error| wrong_input(error.to_string()))?;
    }
    Ok(())
}

fn check_lists(op: &ClusterSetParams) -> Result<(), Fault> {
    fn check<T: Ord>(field: &str, given: Option<&Vec<T>>) -> Result<(), Fault> {
        match given.map(|all| (all.len(), all.iter().collect::<BTreeSet<_>>().len())) {
            Some((0, _)) => Err(wrong_input(format!("{field} must not be empty"))),
            Some((n_all, n_different)) if n_all > n_different => {
                Err(wrong_input(format!("{field} has an entry twice")))
            }
            _ => Ok(()),
        }
    }
    check("enabled_hypervisors", op.enabled_hypervisors.as_ref())?;
    check("enabled_disk_templates", op.enabled_disk_templates.as_ref())?;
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

fn check_texts(op: &ClusterSetParams) -> Result<(), Fault> {
    if let Some(name) = op.vg_name.as_ref().filter(|name| !name.is_empty()) {
        check_group_name(name).map_err(|why| wrong_input(format!("vg_name: {name:?} {why}")))?;
    }
    let directories = [
        ("file_storage_dir", &op.file_storage_dir),
        ("shared_file_storage_dir", &op.shared_file_storage_dir),
    ];
    for (field, path) in directories {
        let is_good = |path: &&String| is_plain_path(path.trim_end_matches('/'));
        if let Some(path) = path.as_ref().filter(|path| !is_good(path)) {
            return Err(wrong_input(format!("{field}: {path:?} is not an absolute path")));
        }
    }
    for text in op.reserved_lvs.iter().flatten() {
        crate::verify::reserved(text)
            .map_err(|why| wrong_input(format!("reserved_lvs: {text:?}: {why}")))?;
    }
    let paths =
        [("drbd_helper", &op.drbd_helper), ("gluster_storage_dir", &op.gluster_storage_dir)];
    for (field, path) in paths {
        if let Some(path) = path.as_ref().filter(|path| !path.is_empty() && !is_plain_path(path)) {
            return Err(wrong_input(format!("{field}: {path:?} is not an absolute path")));
        }
    }
    Ok(())
}

/// Applies the changes to the UID pool so that no added range overlaps another range.
fn change_uids(op: &ClusterSetParams, pool: &mut Vec<(u32, u32)>) {
    let remove = |pool: &mut Vec<(u32, u32)>, (from, to): (u32, u32)| {
        let rests = pool.iter().flat_map(|&(lower, higher)| {
            let below = (lower < from).then(|| (lower, higher.min(from - 1)));
            let above = (higher > to).then(|| (lower.max(to + 1), higher));
            below.into_iter().chain(above)
        });
        *pool = rests.collect();
    };
    if op.uid_pool.is_some() {
        pool.clear();
    }
    for range in op.uid_pool.iter().chain(&op.add_uids).flatten() {
        remove(pool, *range);
        pool.push(*range);
    }
    op.remove_uids.iter().flatten().for_each(|range| remove(pool, *range));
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
