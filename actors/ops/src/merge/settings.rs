//! Compares the settings of two clusters and merges the cluster-wide ones.

use std::collections::BTreeSet;

use gantry_model::config::backups::{Repository, RepositoryChange};
use gantry_model::config::{Cluster, DiskTemplate, Instance};
use gantry_model::deltas::ConfigDelta;
use serde_json::{Value, json};

use super::MergePlanner;

impl MergePlanner<'_> {
    pub(super) fn merge_settings(&mut self, ours: &Cluster) {
        let holdings = &self.request.inventory;
        let theirs = &holdings.cluster;
        self.check_requirements(ours);
        for difference in describe_differences(
            "",
            &shared_defaults_json(ours, theirs),
            &shared_defaults_json(theirs, ours),
        ) {
            self.report_difference(difference);
        }
        let mut cluster = ours.clone();
        let own = &mut cluster.settings;
        let other = &theirs.settings;
        let is_new = |pattern: &&String| !ours.settings.reserved_lvs.contains(pattern);
        own.reserved_lvs.extend(other.reserved_lvs.iter().filter(is_new).cloned());
        match (&own.communication_network, &other.communication_network) {
            (None, network) => own.communication_network.clone_from(network),
            (Some(ours), Some(theirs)) if ours != theirs => {
                self.report_difference(format!(
                    "the communication network is {ours} here and {theirs} there"
                ));
            }
            _ => {}
        }
        // The other cluster's instances may need OS parameters for which this cluster has no value.
        for (os, parameters) in &other.os.parameters {
            own.os.parameters.entry(os.clone()).or_insert_with(|| parameters.clone());
        }
        own.prealloc_wipe_disks |= other.prealloc_wipe_disks;
        if cluster != *ours {
            let delta = ConfigDelta::ClusterSet { expected: ours.serial, cluster: cluster.into() };
            self.add(delta, "try again");
        }
        for (os, parameters) in &holdings.os_private {
            match self.state.os_private.get(os) {
                Some(own) if own == parameters => {}
                Some(_) => {
                    self.report_difference(format!("the private parameters of OS {os} differ"));
                }
                None => {
                    self.report.warnings.push(format!("OS {os} will get its private parameters"));
                    let os = os.clone();
                    let parameters = parameters.clone();
                    self.add(ConfigDelta::OsPrivate { os, parameters }, "try again");
                }
            }
        }
        self.merge_repositories();
        let is_lost = |tag: &&String| !ours.tags.contains(tag) && !tag.starts_with("gantry:");
        for tag in theirs.tags.iter().filter(is_lost) {
            self.report.warnings.push(format!("its cluster tag {tag} is not taken over"));
        }
        if !holdings.filters.is_empty() {
            self.report.warnings.push("its job filters are not taken over".to_owned());
        }
    }

    /// Checks that this cluster supports the hypervisors and storage that the other one uses.
    fn check_requirements(&mut self, ours: &Cluster) {
        let holdings = &self.request.inventory;
        let instances = holdings.instances.iter();
        let theirs = &holdings.cluster;
        for kind in instances.clone().map(Instance::hypervisor).collect::<BTreeSet<_>>() {
            if !ours.enabled_hypervisors.contains(&kind) {
                self.report_conflict(format!(
                    "it uses hypervisor {kind}; add that to `gnt-cluster modify \
                     --enabled-hypervisors` here"
                ));
            }
        }
        let detached = holdings.detached.iter().map(|detached| detached.disk.template());
        let used: BTreeSet<_> =
            instances.map(|instance| instance.disk_template).chain(detached).collect();
        for template in used {
            if template.features().pool_has_owner {
                // A shared directory is marked with its owning cluster, so the two clusters cannot
                // use the same one.
                let text = "it has disks in its shared directory, which this cluster does not \
                            use; move those instances first, with `gnt-backup move`";
                self.report_conflict(text.to_owned());
            } else if !ours.enabled_disk_templates.contains(&template) {
                self.report_conflict(format!(
                    "it uses disk template {template}; add that to `gnt-cluster modify \
                     --enabled-disk-templates` here"
                ));
            } else {
                let own = pool_setting_json(ours, template);
                let other = pool_setting_json(theirs, template);
                for difference in describe_differences("", &own, &other) {
                    self.report_conflict(format!(
                        "{difference}, and its {template} disks need that"
                    ));
                }
            }
        }
    }

    fn merge_repositories(&mut self) {
        for repository in &self.request.inventory.repositories {
            let name = &repository.name;
            match self.state.repositories.get(name) {
                Some(own) if storage_settings(own) == storage_settings(repository) => {
                    if own.schedule != repository.schedule || own.tag != repository.tag {
                        let text =
                            format!("repository {name} keeps this cluster's schedule and tag");
                        self.report.warnings.push(text);
                    }
                }
                Some(_) => self.report_conflict(format!(
                    "both clusters have a repository {name}, with different places, keys, \
                     retention or time zones; add one again under another name"
                )),
                None => {
                    if repository.schedule.is_some() && repository.tag.is_none() {
                        let text =
                            format!("repository {name} will back up this cluster's instances too");
                        self.report.warnings.push(text);
                    }
                    let set = RepositoryChange::Set(Box::new(repository.clone()));
                    self.add(ConfigDelta::Repository(set), "remove a repository");
                }
            }
        }
    }
}

/// Returns the settings that determine which backups a repository can read and retains.
fn storage_settings(repository: &Repository) -> impl PartialEq {
    let Repository { place, key, pending_keys, credentials, keep, time_zone, .. } = repository;
    (place, key, pending_keys, credentials, keep, time_zone)
}

/// Returns the setting that says where nodes store disks of this template, as JSON.
fn pool_setting_json(cluster: &Cluster, template: DiskTemplate) -> Value {
    match template.features().pool_setting {
        Some(setting) => json!({ setting: (template.rules().pool)(cluster) }),
        None => Value::Null,
    }
}

/// Returns the defaults that instances and nodes inherit from `cluster`, limited to the hypervisors
/// and disk templates that both clusters enable.
fn shared_defaults_json(cluster: &Cluster, other: &Cluster) -> Value {
    let settings = &cluster.settings;
    let mut hvparams = json!({});
    let mut diskparams = json!({});
    for kind in
        cluster.enabled_hypervisors.iter().filter(|kind| other.enabled_hypervisors.contains(kind))
    {
        hvparams[kind.as_str()] = json!(cluster.hvparams)[kind.as_str()].take();
    }
    let templates = cluster.enabled_disk_templates.iter();
    for template in templates.filter(|template| other.enabled_disk_templates.contains(template)) {
        diskparams[template.as_str()] = settings.diskparams.filled_json(template.as_str());
    }
    let mut policy = json!(cluster.policy);
    // This list follows the enabled templates, which may differ.
    policy["disk_templates"].take();
    json!({
        "ipolicy": policy,
        "hvparams": hvparams,
        "diskparams": diskparams,
        "beparams": cluster.beparams,
        "nicparams": cluster.nicparams,
        "ndparams": settings.ndparams.filled().to_json(),
        "os": settings.os,
        "drbd_usermode_helper": settings.drbd_helper,
        "default_iallocator": settings.default_iallocator,
        "maintain_node_health": settings.maintain_node_health,
        "auto_failover": settings.auto_failover,
        "user_shutdown": settings.user_shutdown,
        "uid_pool": settings.uid_pool,
    })
}

/// Returns one sentence for each value that differs. `path` prefixes the keys in these sentences.
pub(super) fn describe_differences(path: &str, ours: &Value, theirs: &Value) -> Vec<String> {
    let (Value::Object(own), Value::Object(other)) = (ours, theirs) else {
        let differs = || format!("{path} is {ours} here and {theirs} there");
        return Vec::from_iter((ours != theirs).then(differs));
    };
    let keys: BTreeSet<&String> = own.keys().chain(other.keys()).collect();
    let nested_differences = |key: &String| {
        let path = if path.is_empty() { key.clone() } else { format!("{path}/{key}") };
        describe_differences(&path, &ours[key], &theirs[key])
    };
    keys.into_iter().flat_map(nested_differences).collect()
}
