//! The commands of a sequence, each with its effect on the model and the refusals that are right.

use fastrand::Rng;

use super::Site;
use super::model::{Backup, Disk, Instance, Model};

/// Few names, so that they are used again and the features meet on the same instances.
const NAMES: [&str; 4] = ["a.test", "b.test", "c.test", "d.test"];

/// Their subnets overlap, and they share a link.
pub(super) const NETWORKS: [(&str, &str); 2] = [("big", "10.9.0.0/24"), ("small", "10.9.0.0/25")];

const QUOTA: &str = "quota";

/// The only template here that has no snapshots.
const SAN: &str = "san";

type Effect = Box<dyn FnOnce(&mut Model)>;

/// A command line of `gantry`.
pub(super) struct Command {
    pub(super) line: String,
    /// Others that run first, and may be refused in the same ways.
    pub(super) preparations: Vec<String>,
    /// Applied if it succeeds. Otherwise nothing may change.
    pub(super) effect: Effect,
    /// It must succeed, unless its error contains one of these.
    pub(super) refusals: Vec<&'static str>,
    pub(super) is_job: bool,
    /// Whether its effect is the same before and after any other such command.
    pub(super) commutes: bool,
    /// Whether the crash of a daemon may make it fail.
    pub(super) is_live: bool,
}

impl Command {
    pub(super) fn new(line: String, effect: impl FnOnce(&mut Model) + 'static) -> Self {
        let effect = Box::new(effect);
        Self {
            line,
            preparations: Vec::new(),
            effect,
            refusals: Vec::new(),
            is_job: true,
            commutes: false,
            is_live: false,
        }
    }

    fn unless(mut self, is_possible: bool, refusal: &'static str) -> Self {
        self.refusals.extend(is_possible.then_some(refusal));
        self
    }

    fn after(mut self, preparation: String) -> Self {
        self.preparations.push(preparation);
        self
    }

    /// Whether the model can tell what this and `second` have done if they run at the same time,
    /// from which of them have succeeded.
    pub(super) fn can_race(&self, second: &Self, model: &Model) -> bool {
        let both = [self, second];
        let both_name = |text: &str| both.iter().all(|command| command.line.contains(text));
        let shares_instance = model.instances.keys().any(|name| both_name(name));
        // Whatever succeeds on an instance has come before its removal.
        let ends_with_removal = second.line.starts_with("instance remove ");
        let has_restore = both.iter().any(|command| command.line.starts_with("backup restore"));
        both.iter().all(|command| command.preparations.is_empty())
            && (!shares_instance || ends_with_removal)
            && (!both_name("backup ") || has_restore)
            && !both_name("project modify")
    }

    fn commuting(self) -> Self {
        Self { commutes: true, ..self }
    }
}

/// Chooses among what exists. An action returns `None` if it lacks an object.
pub(super) struct Chooser<'a> {
    pub(super) rng: Rng,
    pub(super) model: &'a Model,
    pub(super) site: &'a dyn Site,
}

impl<'a> Chooser<'a> {
    fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items: Vec<T> = items.into_iter().collect();
        self.rng.choice(items)
    }

    pub(super) fn instance(
        &mut self,
        is_suitable: impl Fn(&Instance) -> bool,
    ) -> Option<(String, &'a Instance)> {
        let suitable = self.model.instances.iter().filter(|(_, instance)| is_suitable(instance));
        self.pick(suitable).map(|(name, instance)| (name.clone(), instance))
    }

    fn any_instance(&mut self) -> Option<(String, &'a Instance)> {
        self.instance(|_| true)
    }

    /// Whether the instance runs, and its hypervisor cannot copy its disks meanwhile.
    fn cannot_copy(&self, instance: &Instance) -> bool {
        instance.is_running && self.site.is_simulated()
    }

    /// Whether the instance runs, and its storage cannot take a snapshot to copy from.
    fn cannot_clone(&self, instance: &Instance) -> bool {
        self.cannot_copy(instance) || (instance.is_running && instance.template == SAN)
    }

    fn free_name(&mut self) -> Option<String> {
        let instances = &self.model.instances;
        self.pick(NAMES.into_iter().filter(|name| !instances.contains_key(*name)))
            .map(str::to_owned)
    }

    fn backup(&mut self) -> Option<(String, Backup)> {
        self.pick(&self.model.backups).map(|(id, backup)| (id.clone(), backup.clone()))
    }

    fn template(&mut self) -> &'static str {
        self.pick(self.site.templates()).expect("the site has templates")
    }

    /// The value of `-n` for a new instance.
    fn nodes(&mut self, template: &str) -> String {
        // Most are on one node, so that its loss hits several kinds at once.
        let primary = self.pick([1, 2, 2, 2, 3]).expect("there are nodes");
        let name = self.site.node_name(primary);
        if template == "drbd" {
            format!("{name}:{}", self.site.node_name(primary % 3 + 1))
        } else {
            name
        }
    }
}

type Action = fn(&mut Chooser<'_>) -> Option<Command>;

/// The actions with their weights.
const ACTIONS: &[(usize, Action)] = &[
    (5, create),
    (2, clone),
    (1, export_and_import),
    (1, reinstall),
    (1, reboot),
    (3, remove),
    (2, put_into_bin),
    (2, restore_from_bin),
    (1, purge),
    (6, toggle_power),
    (5, take_snapshot),
    (3, revert),
    (1, remove_snapshot),
    (4, back_up),
    (3, restore),
    (2, restore_disks),
    (1, prune),
    (1, forget),
    (1, toggle_protection),
    (1, grow),
    (2, add_disk),
    (1, remove_disk),
    (1, reattach_disk),
    (1, deactivate_disks),
    (3, convert),
    (3, relocate),
    (3, toggle_replica),
    (1, replicate),
    (4, move_to_replica),
    (1, rename),
    (1, capture),
    (1, remove_image),
    (2, toggle_iso),
    (1, eject),
    (2, toggle_network),
    (2, toggle_project),
    (1, set_quota),
];

pub(super) fn choose(chooser: &mut Chooser<'_>) -> Option<Command> {
    let weighted = ACTIONS.iter().flat_map(|(weight, action)| std::iter::repeat_n(action, *weight));
    chooser.pick(weighted)?(chooser)
}

pub(super) fn create(chooser: &mut Chooser<'_>) -> Option<Command> {
    let name = chooser.free_name()?;
    let template = chooser.template();
    let nodes = chooser.nodes(template);
    let model = chooser.model;
    let (source, disk) = match chooser.pick(&model.images).filter(|_| chooser.rng.bool()) {
        Some((image, disk)) => (format!("-o image:{image}"), disk.clone()),
        None => ("--no-install".to_owned(), Disk::new()),
    };
    let network = chooser.pick(model.networks.iter().copied());
    let nic =
        network.map_or("--no-nics".to_owned(), |name| format!("--net 0:network={name},ip=pool"));
    let can_have_cd = model.has_iso && !chooser.site.is_simulated();
    let cdrom = if can_have_cd && chooser.rng.bool() { "--cdrom netinst" } else { "" };
    let mib = chooser.site.disk_mib();
    let line = format!(
        "instance add -t {template} -n {nodes} -s {mib}M -B memory=32 --no-start {source} {nic} \
         {cdrom} {name}"
    );
    let instance = Instance { template, disks: vec![disk], network, ..Instance::default() };
    let command = Command::new(line, move |model| drop(model.instances.insert(name, instance)));
    Some(command.unless(true, "needs a disk of"))
}

fn clone(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (from, source) = chooser.any_instance()?;
    let name = chooser.free_name()?;
    let template = chooser.template();
    let nodes = chooser.nodes(template);
    let (option, disks) = match chooser.pick(&source.snapshots).filter(|_| chooser.rng.bool()) {
        Some((snapshot, disks)) => (format!("--snapshot {snapshot}"), disks),
        None => (String::new(), &source.disks),
    };
    let line = format!("instance clone -t {template} -n {nodes} {option} {from} {name}");
    let copy = source.copy(template, disks.clone());
    let command = Command::new(line, move |model| drop(model.instances.insert(name, copy)));
    let is_live = option.is_empty() && chooser.cannot_clone(source);
    Some(command.unless(source.is_in_project, QUOTA).unless(is_live, "shut it down first"))
}

fn export_and_import(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (from, source) = chooser.any_instance()?;
    let name = chooser.free_name()?;
    let template = chooser.template();
    let [store, nodes] = ["any", template].map(|template| chooser.nodes(template));
    let mac = if source.network.is_some() { "--net 0:mac=generate" } else { "" };
    let export = format!("backup export --raw --long-sleep --shutdown-timeout 0 -n {store} {from}");
    let line = format!(
        "backup import -t {template} -n {nodes} --no-start --src-node {store} --src-dir {from} \
         {mac} {name}"
    );
    let copy = Instance { is_in_project: false, ..source.copy(template, source.disks.clone()) };
    let command = Command::new(line, move |model| drop(model.instances.insert(name, copy)));
    // An export does not replace that of an earlier instance from another project.
    Some(command.after(export).unless(true, "whose project differs"))
}

fn reinstall(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) = chooser.instance(|instance| !instance.is_running)?;
    let (image, disk) = chooser.pick(chooser.model.images.clone())?;
    let line = format!("instance reinstall -f -o image:{image} {name}");
    let command = Command::new(line, move |model| model.instance(&name).disks[0] = disk);
    Some(command.unless(true, "needs a disk of"))
}

fn reboot(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) = chooser.instance(|instance| instance.is_running)?;
    let line = format!("instance reboot --shutdown-timeout 0 {name}");
    Some(Command::new(line, |_| {}).commuting())
}

fn remove(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) = chooser.any_instance()?;
    let line = format!("instance remove -f --shutdown-timeout 0 {name}");
    Some(Command::new(line, move |model| drop(model.instances.remove(&name))))
}

/// The model does not know how old a replica is when its node is lost.
fn put_into_bin(chooser: &mut Chooser<'_>) -> Option<Command> {
    let bin = &chooser.model.bin;
    let (name, _) =
        chooser.instance(|one| !one.has_replica).filter(|(name, _)| !bin.contains_key(name))?;
    let line = format!("instance delete --yes --shutdown-timeout 0 {name}");
    Some(Command::new(line, move |model| model.bin.extend(model.instances.remove_entry(&name))))
}

fn restore_from_bin(chooser: &mut Chooser<'_>) -> Option<Command> {
    let old = chooser.pick(chooser.model.bin.keys())?.clone();
    let new = chooser.free_name()?;
    let is_running = chooser.model.bin[&old].is_running;
    let command = Command::new(format!("bin restore --as {new} {old}"), move |model| {
        model.instances.extend(model.bin.remove(&old).map(|instance| (new, instance)));
    });
    // A second job starts it, and could fail alone. A preparation keeps crashes and races away.
    Some(if is_running { command.after("bin list".to_owned()) } else { command })
}

fn purge(chooser: &mut Chooser<'_>) -> Option<Command> {
    let name = chooser.pick(chooser.model.bin.keys())?.clone();
    Some(Command::new(format!("bin purge --yes {name}"), move |model| {
        model.bin.remove(&name);
    }))
}

fn toggle_power(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let is_running = !instance.is_running;
    let verb = if is_running { "startup" } else { "shutdown --timeout 0" };
    let line = format!("instance {verb} {name}");
    Some(Command::new(line, move |model| model.instance(&name).is_running = is_running))
}

fn take_snapshot(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let snapshot = format!("s{}", chooser.rng.u32(..));
    let line = format!("instance snapshot {name} {snapshot}");
    let disks = instance.disks.clone();
    let effect =
        move |model: &mut Model| drop(model.instance(&name).snapshots.insert(snapshot, disks));
    let command = Command::new(line, effect)
        .unless(instance.is_in_project, QUOTA)
        .unless(instance.template == SAN, "have no snapshots");
    Some(command.unless(chooser.cannot_copy(instance), "shut it down first").commuting())
}

fn revert(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) =
        chooser.instance(|instance| !instance.is_running && !instance.snapshots.is_empty())?;
    let (snapshot, disks) = chooser.pick(instance.snapshots.clone())?;
    let line = format!("instance revert-snapshot -f {name} {snapshot}");
    Some(Command::new(line, move |model| {
        model.instance(&name).disks[..disks.len()].clone_from_slice(&disks);
    }))
}

fn remove_snapshot(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.instance(|instance| !instance.snapshots.is_empty())?;
    let snapshot = chooser.pick(instance.snapshots.keys())?.clone();
    let line = format!("instance remove-snapshot -f {name} {snapshot}");
    Some(Command::new(line, move |model| drop(model.instance(&name).snapshots.remove(&snapshot))))
}

fn back_up(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (owner, instance) = chooser.any_instance()?;
    let is_protected = chooser.rng.u8(..4) == 0;
    let line = format!("backup create {} {owner}", if is_protected { "--protect" } else { "" });
    let backup = Backup { owner, instance: instance.clone(), is_protected };
    let command = Command::new(line, move |model| model.new_backups.push(backup));
    Some(command.unless(chooser.cannot_copy(instance), "shut it down first").commuting())
}

fn restore(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (id, backup) = chooser.backup()?;
    let name = chooser.free_name()?;
    Some(restore_as(chooser, &id, &backup, name))
}

pub(super) fn restore_as(
    chooser: &mut Chooser<'_>,
    id: &str,
    Backup { owner, instance, .. }: &Backup,
    name: String,
) -> Command {
    let template = chooser.template();
    let nodes = chooser.nodes(template);
    let mac = if instance.network.is_some() { "--net 0:mac=generate" } else { "" };
    let line = format!(
        "backup restore -t {template} -n {nodes} --no-start --from {owner} --backup {id} {mac} \
         {name}"
    );
    let network = instance.network.filter(|network| chooser.model.networks.contains(network));
    let copy = Instance {
        network,
        is_in_project: false,
        ..instance.copy(template, instance.disks.clone())
    };
    Command::new(line, move |model| drop(model.instances.insert(name, copy)))
}

fn restore_disks(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (id, Backup { owner, instance: saved, .. }) = chooser.backup()?;
    let (name, instance) = chooser.instance(|instance| !instance.is_running)?;
    if saved.disks.len() != instance.disks.len() {
        return None;
    }
    let line = format!("backup restore-disks -f --from {owner} --backup {id} {name}");
    let is_foreign = saved.is_in_project != instance.is_in_project;
    let command = Command::new(line, move |model| model.instance(&name).disks = saved.disks);
    // The model knows neither the sizes of disks nor their identity.
    let command = command.unless(true, " in the backup").unless(true, "of the backup is now disk");
    Some(command.unless(is_foreign, "project"))
}

#[expect(clippy::unnecessary_wraps, reason = "it is an `Action`")]
fn prune(_: &mut Chooser<'_>) -> Option<Command> {
    Some(Command::new("backup prune -f".to_owned(), |model| model.was_pruned = true))
}

fn forget(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (id, backup) = chooser.backup()?;
    let command = Command::new(format!("backup forget -f {id}"), move |model| {
        assert!(!backup.is_protected, "a protected backup was forgotten");
        model.backups.remove(&id);
    });
    Some(command.unless(backup.is_protected, "is protected"))
}

fn toggle_protection(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (id, backup) = chooser.backup()?;
    let line = format!("backup {} {id}", if backup.is_protected { "unprotect" } else { "protect" });
    let changed = Backup { is_protected: !backup.is_protected, ..backup };
    Some(Command::new(line, move |model| drop(model.backups.insert(id, changed))))
}

fn grow(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let index = chooser.rng.usize(..instance.disks.len());
    let mib = chooser.site.disk_mib().div_ceil(2);
    Some(Command::new(format!("instance grow-disk {name} {index} {mib}M"), |_| {}).commuting())
}

/// An idle guest would not answer a hotplug.
fn add_disk(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) =
        chooser.instance(|instance| !instance.is_running && instance.disks.len() < 3)?;
    let line = format!("instance modify --disk add:size={}M {name}", chooser.site.disk_mib());
    Some(Command::new(line, move |model| model.instance(&name).disks.push(Disk::new())))
}

fn remove_disk(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) =
        chooser.instance(|instance| !instance.is_running && instance.disks.len() > 1)?;
    let index = chooser.rng.usize(..instance.disks.len());
    let line = format!("instance modify -f --disk {index}:remove {name}");
    let command = Command::new(line, move |model| drop(model.instance(&name).disks.remove(index)));
    Some(command.unless(instance.has_snapshot_of(index), "would lose snapshots"))
}

/// Detaches a disk, and attaches it again behind the others.
fn reattach_disk(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) =
        chooser.instance(|instance| !instance.is_running && instance.disks.len() > 1)?;
    let index = chooser.rng.usize(..instance.disks.len());
    let label = format!("disk{}", chooser.rng.u32(..));
    let [label_it, detach, attach] = [
        format!("{index}:modify,name={label}"),
        format!("{index}:detach"),
        format!("attach:name={label}"),
    ]
    .map(|change| format!("instance modify -f --disk {change} {name}"));
    let command =
        Command::new(attach, move |model| model.instance(&name).disks[index..].rotate_left(1));
    let command = command.after(label_it).after(detach);
    Some(command.unless(instance.has_snapshot_of(index), "would lose snapshots"))
}

fn deactivate_disks(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) = chooser.instance(|instance| !instance.is_running)?;
    Some(Command::new(format!("instance deactivate-disks {name}"), |_| {}).commuting())
}

fn convert(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let others = chooser.site.templates().iter().filter(|other| **other != instance.template);
    let template = *chooser.pick(others)?;
    let secondary = if template == "drbd" { "-I hail" } else { "" };
    let line = format!("instance modify -f -t {template} {secondary} {name}");
    let involves_drbd = [template, instance.template].contains(&"drbd");
    let command = Command::new(line, move |model| model.instance(&name).template = template)
        .unless(instance.has_replica, "the replica of instance")
        .unless(template == SAN && !instance.snapshots.is_empty(), "snapshots")
        .unless(involves_drbd && instance.is_running, "change its disk template")
        .unless(chooser.cannot_copy(instance), "change its disk template");
    // A snapshot that comes at the same time may succeed or not.
    let commutes = !involves_drbd && ![template, instance.template].contains(&SAN);
    Some(Command { commutes, is_live: instance.is_running, ..command })
}

fn relocate(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let node = chooser.nodes("any");
    let target = if instance.template == "drbd" { String::new() } else { format!("-n {node}") };
    let verb = match (instance.has_local_disks(), instance.is_running && chooser.rng.bool()) {
        (true, true) => "move --live",
        (true, false) => "move --shutdown-timeout 0",
        (false, true) => "migrate",
        (false, false) => "failover --shutdown-timeout 0",
    };
    let command = Command::new(format!("instance {verb} -f {target} {name}"), |_| {})
        .unless(verb == "move --live" && chooser.cannot_copy(instance), "only KVM")
        .unless(true, "already on the node")
        .unless(true, "its primary");
    let is_live = !verb.contains("timeout") || instance.has_replica;
    Some(Command { is_live, ..command.commuting() })
}

/// A crash could fail the first round, which would leave the replica in place.
fn toggle_replica(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.instance(Instance::has_local_disks)?;
    let has_replica = !instance.has_replica;
    let node = if has_replica { chooser.nodes("any") + " --every 1d" } else { "none".to_owned() };
    let line = format!("instance modify -f --replicate-to {node} {name}");
    let command = Command::new(line, move |model| model.instance(&name).has_replica = has_replica);
    Some(Command { is_job: false, ..command.unless(has_replica, "choose another") })
}

fn replicate(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, _) = chooser.instance(|instance| instance.has_replica)?;
    let command = Command::new(format!("instance replicate {name}"), |_| {});
    Some(Command { is_live: true, ..command.commuting() })
}

fn move_to_replica(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.instance(|instance| instance.has_replica)?;
    let migrates = instance.is_running && !chooser.site.is_simulated() && chooser.rng.bool();
    let verb = if migrates { "migrate" } else { "failover --shutdown-timeout 0" };
    let command = Command::new(format!("instance {verb} -f {name}"), |_| {});
    Some(Command { is_live: true, ..command.commuting() })
}

fn rename(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (old, _) = chooser.instance(|instance| !instance.is_running)?;
    let new = chooser.free_name()?;
    Some(Command::new(format!("instance rename {old} {new}"), move |model| {
        let instance = model.instances.remove(&old).expect("it was chosen");
        model.instances.insert(new, instance);
    }))
}

fn capture(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.instance(|instance| !instance.is_running)?;
    let image = format!("image{}", chooser.rng.u32(..));
    let disk = instance.disks[0].clone();
    let line = format!("image capture {name} {image}");
    Some(Command::new(line, move |model| drop(model.images.insert(image, disk))))
}

fn remove_image(chooser: &mut Chooser<'_>) -> Option<Command> {
    let image = chooser.pick(chooser.model.images.keys())?.clone();
    let line = format!("image remove -f {image}");
    Some(Command::new(line, move |model| drop(model.images.remove(&image))))
}

#[expect(clippy::unnecessary_wraps, reason = "it is an `Action`")]
pub(super) fn toggle_iso(chooser: &mut Chooser<'_>) -> Option<Command> {
    let has_iso = chooser.model.has_iso;
    let line = if has_iso {
        "image remove -f netinst".to_owned()
    } else {
        format!("image add --name netinst {}/netinst.iso", chooser.site.shared_dir())
    };
    Some(Command::new(line, move |model| model.has_iso = !has_iso).unless(has_iso, "drive"))
}

fn eject(chooser: &mut Chooser<'_>) -> Option<Command> {
    let has_drive = !chooser.site.is_simulated();
    let (name, _) = chooser.instance(|instance| has_drive && !instance.is_running)?;
    Some(Command::new(format!("instance modify --cdrom eject {name}"), |_| {}))
}

pub(super) fn toggle_network(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, subnet) = chooser.pick(NETWORKS)?;
    let command = if chooser.model.networks.contains(name) {
        let is_used =
            chooser.model.instances.values().any(|instance| instance.network == Some(name));
        let effect = move |model: &mut Model| {
            model.networks.remove(name);
            for instance in model.bin.values_mut() {
                instance.network.take_if(|network| *network == name);
            }
        };
        Command::new(format!("network remove {name}"), effect)
            .after(format!("network disconnect {name}"))
            .unless(is_used, "instance")
    } else {
        let line = format!("network connect --no-conflicts-check -N mode=bridged,link=br9 {name}");
        Command::new(line, move |model| _ = model.networks.insert(name))
            .after(format!("network add --network {subnet} {name}"))
    };
    Some(command)
}

fn toggle_project(chooser: &mut Chooser<'_>) -> Option<Command> {
    let (name, instance) = chooser.any_instance()?;
    let joins = !instance.is_in_project;
    let line = format!("instance modify --project {} {name}", if joins { "shop" } else { "none" });
    let effect = move |model: &mut Model| model.instance(&name).is_in_project = joins;
    Some(Command::new(line, effect).unless(joins, QUOTA))
}

fn set_quota(chooser: &mut Chooser<'_>) -> Option<Command> {
    let kind = chooser.pick(["instances", "snapshots"])?;
    let limit = chooser.pick(["1", "2", "none"])?;
    let line = format!("project modify --max-{kind} {limit} shop");
    let command = Command::new(line, move |model| {
        if kind == "instances" {
            model.instances_max = Some(limit);
        }
    });
    Some(Command { is_job: false, ..command })
}
