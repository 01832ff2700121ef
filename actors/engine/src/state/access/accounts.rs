//! Applies changes of users, tokens and projects.

use std::collections::BTreeSet;
use std::sync::Arc;

use gantry_model::accounts::{
    AccountChange, Accounts, Project, ProjectChange, QuotaKind, Right, TOKEN_DAYS_MAX, Token,
    TokenRequest, User, UserName,
};
use gantry_model::config::images::ImageChange;
use gantry_model::deltas::ConfigDelta;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::names::{ImageName, ProjectName};
use gantry_model::units::Timestamp;
use uuid::Uuid;

use crate::state::find::refuse;
use crate::state::{ClusterState, not_known_fault};

/// Maximum number of users, of tokens, of projects, and of the memberships in all projects. Every
/// gateway reads all of them after each change, so they must fit into one message.
const ENTRIES_MAX: usize = 5_000;

/// Maximum number of valid tokens of one user, who must not use up those of the others.
const TOKENS_PER_USER_MAX: usize = 32;

/// Maximum length of a description, which is one line in a list.
const DESCRIPTION_BYTES_MAX: usize = 200;

/// The length of a day in the unit of a [`Timestamp`].
const MICROS_PER_DAY: u64 = 24 * 3_600 * 1_000_000;

impl ClusterState {
    /// Finds a project by its full name.
    ///
    /// # Errors
    /// `UnknownEntity` if it does not exist.
    pub fn find_project(&self, name: &ProjectName) -> Result<&Project, Fault> {
        self.accounts.projects.get(name).ok_or_else(|| not_known_fault("Project", name.as_str()))
    }

    pub(in crate::state) fn change_accounts(
        &mut self,
        change: &AccountChange,
        at: Timestamp,
    ) -> Result<(), Fault> {
        match change {
            AccountChange::AddUser(name) => {
                if self.accounts_mut().users.insert(name.clone(), User::default()).is_some() {
                    return refuse(FaultCode::AlreadyExists, format!("user {name} already exists"));
                }
            }
            AccountChange::SetPassword(name, hash) => {
                check_local(name, "password")?;
                self.user_mut(name)?.password = Some(hash.clone());
                self.end_lockout(name);
            }
            AccountChange::SetRight(_, Some(Right::Manage)) => {
                let text = "the right manage only exists in a project; make the user a member";
                return refuse(FaultCode::WrongInput, text);
            }
            AccountChange::SetRight(name, right) => self.user_mut(name)?.right = *right,
            // Every login with a code does this, and a new revision would reach every gateway.
            AccountChange::CheckLogin(login) => return self.check_login(login),
            AccountChange::RemoveSecondFactor(name) => self.remove_second_factor(name)?,
            AccountChange::RemoveUser(name) => self.remove_user(name)?,
            AccountChange::AddToken { id, secret_hash, request } => {
                self.add_token(*id, secret_hash, request, at)?;
            }
            AccountChange::RevokeToken(id) => {
                let tokens = &mut self.accounts_mut().tokens;
                let index = tokens.iter().position(|token| token.id == *id);
                tokens.remove(index.ok_or_else(|| not_known_fault("Token", &id.to_string()))?);
            }
            AccountChange::AddProject(name) => self.add_project(name, at)?,
            AccountChange::ChangeProject(name, change) => self.change_project(name, change)?,
            AccountChange::RemoveProject(name) => self.remove_project(name)?,
        }
        revoke_orphans(&mut self.accounts_mut().tokens);
        check_size(&self.accounts)
    }

    /// Follows a network that is renamed, and forgets a network or an image that is removed.
    /// Otherwise members could use the next one that gets its name.
    pub(in crate::state) fn update_allowances(&mut self, before: &Self, delta: &ConfigDelta) {
        if self.accounts.projects.is_empty() {
            return;
        }
        let network = match delta {
            ConfigDelta::NetworkSet { network, .. } => network.uuid,
            ConfigDelta::NetworkRemove { network } => *network,
            ConfigDelta::Image(ImageChange::Remove(_)) => {
                let after = self.clone();
                for project in self.accounts_mut().projects.values_mut() {
                    project.images.retain(|name| after.has_image(name));
                }
                return;
            }
            _ => return,
        };
        let Some(old) = before.networks.get(&network) else { return };
        let new_name = self.networks.get(&network).map(|new| new.name.clone());
        // A new revision makes every gateway read all accounts again.
        if new_name.as_ref() == Some(&old.name) {
            return;
        }
        for project in self.accounts_mut().projects.values_mut() {
            if project.networks.remove(&old.name) {
                project.networks.extend(new_name.clone());
            }
        }
    }

    fn has_image(&self, name: &ImageName) -> bool {
        self.cluster.iter().flat_map(|cluster| &cluster.images).any(|image| image.name == *name)
    }

    pub(in crate::state) fn accounts_mut(&mut self) -> &mut Accounts {
        let accounts = Arc::make_mut(&mut self.accounts);
        accounts.revision = self.revision;
        accounts
    }

    pub(super) fn user_mut(&mut self, name: &UserName) -> Result<&mut User, Fault> {
        let user = self.accounts_mut().users.get_mut(name);
        user.ok_or_else(|| not_known_fault("User", name.as_str()))
    }

    fn remove_user(&mut self, name: &UserName) -> Result<(), Fault> {
        self.authenticators.remove(name);
        let accounts = self.accounts_mut();
        accounts.users.remove(name).ok_or_else(|| not_known_fault("User", name.as_str()))?;
        accounts.tokens.retain(|token| token.user != *name);
        for project in accounts.projects.values_mut() {
            project.members.remove(name);
        }
        Ok(())
    }

    fn add_token(
        &mut self,
        id: Uuid,
        secret_hash: &str,
        request: &TokenRequest,
        at: Timestamp,
    ) -> Result<(), Fault> {
        let TokenRequest { user, description, right, project, valid_days, parent } =
            request.clone();
        // A token would outlive the user's removal at the provider.
        check_local(&user, "token")?;
        check_description(&description)?;
        if !(1..=TOKEN_DAYS_MAX).contains(&valid_days) {
            let text = format!("valid_days must be from 1 to {TOKEN_DAYS_MAX}");
            return refuse(FaultCode::WrongInput, text);
        }
        let is_reader = self.user_mut(&user)?.right >= Some(Right::Read);
        if let Some(name) = &project
            && !(self.find_project(name)?.members.contains_key(&user) || is_reader)
        {
            return Err(not_known_fault("Project", name.as_str()));
        }
        let tokens = &mut self.accounts_mut().tokens;
        tokens.retain(|token| token.user != user || token.expires > at);
        if tokens.iter().filter(|token| token.user == user).count() >= TOKENS_PER_USER_MAX {
            let text = format!("{user} has {TOKENS_PER_USER_MAX} tokens; revoke one first");
            return refuse(FaultCode::InsufficientResources, text);
        }
        let mut expires = Timestamp(at.0 + u64::from(valid_days) * MICROS_PER_DAY);
        if let Some(parent) = parent {
            let found = tokens.iter().find(|token| token.id == parent);
            let found = found.ok_or_else(|| not_known_fault("Token", &parent.to_string()))?;
            expires = expires.min(found.expires);
        }
        let secret_hash = secret_hash.to_owned();
        tokens.push(Token {
            id,
            user,
            description,
            secret_hash,
            right,
            project,
            parent,
            created: at,
            expires,
        });
        Ok(())
    }

    fn add_project(&mut self, name: &ProjectName, at: Timestamp) -> Result<(), Fault> {
        if ["none", "default"].contains(&name.as_str()) {
            let text = format!("the name {name} is reserved: it means that there is no project");
            return refuse(FaultCode::WrongInput, text);
        }
        let project = Project { created: at, ..Project::default() };
        match self.accounts_mut().projects.insert(name.clone(), project) {
            Some(_) => refuse(FaultCode::AlreadyExists, format!("project {name} already exists")),
            None => Ok(()),
        }
    }

    fn change_project(&mut self, name: &ProjectName, change: &ProjectChange) -> Result<(), Fault> {
        let mut project = self.find_project(name)?.clone();
        match change.clone() {
            ProjectChange::Description(text) => {
                check_description(&text)?;
                project.description = text;
            }
            ProjectChange::Member(user, Some(role)) => {
                self.user_mut(&user)?;
                project.members.insert(user, role);
            }
            ProjectChange::Member(user, None) => {
                project
                    .members
                    .remove(&user)
                    .ok_or_else(|| not_known_fault("Member", user.as_str()))?;
            }
            ProjectChange::Networks(names) => {
                project.networks.clear();
                for name in &names {
                    project.networks.insert(self.find_network(name)?.name.clone());
                }
            }
            ProjectChange::Images(names) => {
                if let Some(name) = names.iter().find(|name| !self.has_image(name)) {
                    return Err(not_known_fault("Image", name.as_str()));
                }
                project.images = names;
            }
            ProjectChange::DiskTemplate(template) => {
                let enabled = self
                    .cluster
                    .as_ref()
                    .map_or(&[][..], |cluster| &cluster.enabled_disk_templates);
                if let Some(template) = template.filter(|template| !enabled.contains(template)) {
                    let text = format!("disk template {template} is not enabled in the cluster");
                    return refuse(FaultCode::WrongInput, text);
                }
                project.disk_template = template;
            }
            ProjectChange::Limit(kind, limit) => {
                project.quota.remove(&kind);
                project.quota.extend(limit.map(|limit| (kind, limit)));
            }
        }
        self.accounts_mut().projects.insert(name.clone(), project);
        Ok(())
    }

    fn remove_project(&mut self, name: &ProjectName) -> Result<(), Fault> {
        self.find_project(name)?;
        let n_instances = self.project_usage(name).get(QuotaKind::Instances);
        if n_instances > 0 {
            let text = format!(
                "project {name} has {n_instances} instance(s); remove them, or take them out of it"
            );
            return refuse(FaultCode::WrongState, text);
        }
        let accounts = self.accounts_mut();
        accounts.projects.remove(name);
        accounts.tokens.retain(|token| token.project.as_ref() != Some(name));
        Ok(())
    }
}

/// Removes the tokens whose parent is gone. A parent is older, so one pass finds all descendants.
fn revoke_orphans(tokens: &mut Vec<Token>) {
    let mut kept = BTreeSet::new();
    tokens.retain(|token| {
        token.parent.is_none_or(|parent| kept.contains(&parent)) && kept.insert(token.id)
    });
}

fn check_local(user: &UserName, credential: &str) -> Result<(), Fault> {
    if user.is_from_provider() {
        let text = format!("{user} logs in at the provider, and cannot have a {credential} here");
        return refuse(FaultCode::WrongInput, text);
    }
    Ok(())
}

fn check_description(text: &str) -> Result<(), Fault> {
    if text.len() > DESCRIPTION_BYTES_MAX || text.contains(char::is_control) {
        let text = format!("description must be one line of up to {DESCRIPTION_BYTES_MAX} bytes");
        return refuse(FaultCode::WrongInput, text);
    }
    Ok(())
}

fn check_size(accounts: &Accounts) -> Result<(), Fault> {
    let counts = [
        ("users", accounts.users.len()),
        ("tokens", accounts.tokens.len()),
        ("projects", accounts.projects.len()),
        ("memberships", accounts.projects.values().map(|project| project.members.len()).sum()),
    ];
    if let Some((what, _)) = counts.iter().find(|(_, count)| *count > ENTRIES_MAX) {
        let text = format!("a cluster can have at most {ENTRIES_MAX} {what}");
        return refuse(FaultCode::InsufficientResources, text);
    }
    Ok(())
}
