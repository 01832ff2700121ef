//! Completions for the names that the query engine has no table for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Arg;
use gantry_client::Client;
use gantry_framework::output::values::leaf_text;
use gantry_model::config::Snapshot;
use gantry_model::config::images::{IMAGE_OS, Image};
use gantry_model::names::{InstanceName, RepositoryName};
use gantry_model::opcodes::{BackupCatalog, OsDiagnose};
use gantry_model::query::Resource;

use super::QUERY_TIMEOUT;
use super::values::is_at_value_of;
use crate::image::published_names;

/// How long completion waits for a job, which may ask all nodes or a repository. A higher value
/// blocks the shell longer; a lower one loses the backups of a distant repository.
const JOB_TIMEOUT: Duration = Duration::from_secs(2);

/// A kind of name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Catalog {
    /// OS definitions with their variants, and the images of disks as `image:NAME`.
    Systems,
    Images,
    /// The stored images of disks, and those that can be downloaded.
    DiskImages,
    Isos,
    /// The snapshots of the instance on the command line.
    Snapshots,
    Repositories,
    /// The backups of the instance on the command line.
    Backups,
    Projects,
    Users,
    Tokens,
    Receivers,
    RuleSets,
    PciPools,
}

impl Catalog {
    /// The catalog for an argument, in either dialect. An argument that gives a new name has none.
    pub(super) fn for_argument(noun: &str, verb: &str, arg: &Arg, typed: &str) -> Option<Self> {
        let value_name = arg.get_value_names().and_then(<[_]>::first).map(|name| name.as_str());
        let names_subject = arg.is_positional() && !matches!(verb, "add" | "create" | "capture");
        Some(match (noun, arg.get_id().as_str(), value_name.unwrap_or_default()) {
            (_, "os_type", _) => Self::Systems,
            ("os", ..) if names_subject => Self::Systems,
            ("image", ..) if names_subject => Self::Images,
            ("launch" | "instance", "image", "IMAGE") => Self::DiskImages,
            (_, _, "IMAGE,...") => Self::Images,
            (_, _, "ISO") => Self::Isos,
            (_, _, "SNAPSHOT") if !matches!(verb, "snapshot" | "create") => Self::Snapshots,
            (_, "repository", _) => Self::Repositories,
            ("repository", ..) if names_subject => Self::Repositories,
            ("backup", "backup", _) => Self::Backups,
            (_, _, "PROJECT") if names_subject || !arg.is_positional() => Self::Projects,
            ("user", _, "USER") if !names_subject => return None,
            (_, _, "USER") if noun != "ssh" => Self::Users,
            ("token", ..) if names_subject => Self::Tokens,
            ("notification", _, "NAME" | "RECEIVER") if names_subject => Self::Receivers,
            ("firewall", ..) if names_subject => Self::RuleSets,
            ("pci", _, "POOL") if names_subject => Self::PciPools,
            (_, "pci_devices", _) => Self::PciPools,
            (_, _, "SETS") => Self::RuleSets,
            (_, "net", _) if is_at_value_of("firewall", typed) => Self::RuleSets,
            _ => return None,
        })
    }

    pub(super) fn timeout(self) -> Duration {
        match self {
            Self::Systems | Self::Backups => JOB_TIMEOUT,
            _ => QUERY_TIMEOUT,
        }
    }

    /// The part of `value` that precedes the name at the cursor, if it is a list.
    pub(super) fn list_prefix(self, value: &str) -> &str {
        let separators: &[char] = match self {
            Self::Images | Self::PciPools => &[','],
            Self::RuleSets => &['+', '='],
            _ => &[],
        };
        &value[..value.rfind(separators).map_or(0, |index| index + 1)]
    }

    /// Returns the names; none if a query fails. `typed` has the earlier arguments by their ids.
    pub(super) async fn query_names(
        self,
        client: &Client,
        typed: &BTreeMap<String, String>,
    ) -> Vec<String> {
        self.try_query_names(client, typed).await.unwrap_or_default()
    }

    async fn try_query_names(
        self,
        client: &Client,
        typed: &BTreeMap<String, String>,
    ) -> Option<Vec<String>> {
        let is_disk = |image: &Image| image.os_name().is_some();
        Some(match self {
            Self::Systems => {
                let mut names = query_definitions(client).await.unwrap_or_default();
                let images = query_images(client, is_disk).await.unwrap_or_default();
                names.extend(images.iter().map(|image| format!("{IMAGE_OS}{image}")));
                names
            }
            Self::Images => query_images(client, |_| true).await?,
            Self::DiskImages => {
                let mut names = BTreeSet::from_iter(query_images(client, is_disk).await?);
                names.extend(published_names().map(str::to_owned));
                names.into_iter().collect()
            }
            Self::Isos => query_images(client, |image| image.os_name().is_none()).await?,
            Self::Snapshots => query_snapshots(client, typed).await?,
            Self::Repositories => {
                let repositories = client.query_repositories().await.ok()?;
                to_strings(repositories.iter().map(|(repository, _)| &repository.name))
            }
            Self::Backups => query_backups(client, typed).await?,
            Self::Projects => to_strings(client.query_accounts(None).await.ok()?.projects.keys()),
            Self::Users => to_strings(client.query_accounts(None).await.ok()?.users.keys()),
            Self::Tokens => {
                let accounts = client.query_accounts(None).await.ok()?;
                to_strings(accounts.tokens.iter().map(|token| token.id))
            }
            Self::Receivers => {
                let receivers = client.query_notifications().await.ok()?.receivers;
                to_strings(receivers.iter().map(|status| &status.receiver.name))
            }
            Self::PciPools => {
                to_strings(client.query_cluster().await.ok()?.cluster.pci_pools.keys())
            }
            Self::RuleSets => {
                to_strings(client.query_cluster().await.ok()?.cluster.rule_sets.keys())
            }
        })
    }
}

fn to_strings(names: impl Iterator<Item = impl ToString>) -> Vec<String> {
    names.map(|name| name.to_string()).collect()
}

async fn query_definitions(client: &Client) -> Option<Vec<String>> {
    let output_fields = vec!["name".to_owned(), "variants".to_owned()];
    let rows = client.execute(OsDiagnose { output_fields, names: Vec::new() }).await.ok()?;
    let mut names = Vec::new();
    for row in rows {
        let name = leaf_text(row.first()?);
        let variants = row.get(1)?.as_array().map(Vec::as_slice).unwrap_or_default();
        names.extend(variants.iter().map(|variant| format!("{name}+{}", leaf_text(variant))));
        if variants.is_empty() {
            names.push(name);
        }
    }
    Some(names)
}

async fn query_images(client: &Client, is_wanted: fn(&Image) -> bool) -> Option<Vec<String>> {
    let images = client.query_cluster().await.ok()?.cluster.images;
    Some(to_strings(images.iter().filter(|image| is_wanted(image)).map(|image| &image.name)))
}

async fn query_snapshots(client: &Client, typed: &BTreeMap<String, String>) -> Option<Vec<String>> {
    let instance = std::slice::from_ref(typed.get("instance_name")?);
    let column =
        client.list_column::<Vec<Snapshot>>(Resource::Instance, "snapshot.details", instance);
    Some(column.await.ok()?.into_iter().flatten().map(|snapshot| snapshot.name).collect())
}

async fn query_backups(client: &Client, typed: &BTreeMap<String, String>) -> Option<Vec<String>> {
    let instance = typed.get("from").or(typed.get("instance_name"))?;
    let repository = typed.get("repository").map(|name| RepositoryName::new(name.as_str()));
    let op = BackupCatalog {
        backup: None,
        repository: repository.transpose().ok()?,
        instance_name: Some(InstanceName::new(instance.as_str()).ok()?),
    };
    let backups = client.execute(op).await.ok()?;
    Some(backups.iter().map(|backup| backup.id.to_string()).collect())
}
