//! Asks the master what the changes of a manifest would do, and puts that into one plan.

use gantry_api as api;
use gantry_client::wording::{explain_fault, with_gantry_names};
use gantry_client::{Client, ClientError};
use gantry_model::accounts::UserName;
use gantry_model::errors::Fault;
use gantry_model::messages::{ApplyPlan, ChangePlan};
use gantry_model::opcodes::{OpCode, Precondition};
use gantry_model::workflows::{ApplySpec, ChangeAction, Work};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::InputError;
use crate::blame::find_field;
use crate::compare::Comparison;
use crate::requests::projects::{to_quota, to_resources};
use crate::requests::texts;

/// The changes of a manifest, ready to be shown and started.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// For the workflow that makes the changes.
    pub spec: ApplySpec,
    pub plan: api::ManifestPlan,
}

/// Why a manifest has no plan.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// The master would refuse these changes. Each has its field, and the master's fault.
    #[error("the master would refuse {} change(s)", .0.len())]
    Refused(Vec<(InputError, Fault)>),
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl Proposal {
    /// Lists the differences, without asking the master whether they can be made. A `member` must
    /// be given if the comparison was for one; the master then checks each job against that role.
    #[must_use]
    pub fn unchecked(comparison: &Comparison, member: Option<&UserName>) -> Self {
        let differences = &comparison.differences;
        let mut changes = Vec::from_iter(differences.iter().flat_map(|one| one.changes()));
        changes.sort_by_key(|change| change.stage);
        if let Some((project, user)) = comparison.manifest.project.clone().zip(member.cloned()) {
            let membership = Precondition::Member { project, user };
            for change in &mut changes {
                let Work::Job(ops) = &mut change.work else { continue };
                ops.iter_mut().for_each(|op| op.common.expected.push(membership.clone()));
            }
        }
        let expected = differences.iter().map(|difference| difference.expected.clone()).collect();
        let spec = ApplySpec { manifest: comparison.manifest.clone(), expected, changes };
        let listed = differences.iter().map(|difference| api::ManifestChange {
            object: difference.expected.object.to_string(),
            action: match difference.action {
                ChangeAction::Create => api::ManifestAction::Create,
                ChangeAction::Update => api::ManifestAction::Update,
                ChangeAction::Delete => api::ManifestAction::Delete,
            },
            details: difference.details.clone(),
            nodes: Vec::new(),
            needs_restart: false,
            warnings: Vec::new(),
        });
        let plan = api::ManifestPlan {
            digest: digest(&spec),
            changes: listed.collect(),
            notes: comparison.notes.clone(),
            quotas: Vec::new(),
            n_plus_one: None,
            workflow: None,
        };
        Self { spec, plan }
    }

    /// Like [`Self::unchecked`], with the master's plan. New instances keep the nodes of that plan,
    /// except for those of a member, who may not choose any.
    ///
    /// # Errors
    /// [`ProposalError::Refused`] if a change cannot be made.
    pub async fn new(
        client: &Client,
        manifest: &api::Manifest,
        comparison: &Comparison,
        member: Option<&UserName>,
    ) -> Result<Self, ProposalError> {
        let mut proposal = Self::unchecked(comparison, member);
        if proposal.spec.changes.is_empty() {
            return Ok(proposal);
        }
        let ApplyPlan { changes, quotas, failing_n_plus_one_before, failing_n_plus_one_after } =
            client.plan_apply(proposal.spec.clone()).await?;
        let objects = comparison.differences.iter().map(|difference| &difference.expected.object);
        let positions: std::collections::BTreeMap<_, _> = objects.zip(0..).collect();
        let mut refused = Vec::new();
        for (change, plan) in proposal.spec.changes.iter_mut().zip(changes) {
            let position: usize = positions[&change.object];
            let shown = &mut proposal.plan.changes[position];
            if let Some(fault) = plan.fault {
                let pointer = &comparison.differences[position].pointer;
                refused.push((locate(manifest, pointer, &shown.object, &fault), fault));
                continue;
            }
            shown.nodes.extend(texts(&plan.nodes));
            shown.needs_restart |= plan.needs_restart;
            if member.is_none() {
                shown.warnings.extend(plan.warnings.iter().map(|text| with_gantry_names(text)));
                pin_nodes(&mut change.work, &plan);
            }
        }
        if !refused.is_empty() {
            return Err(ProposalError::Refused(refused));
        }
        let quotas = quotas.into_iter().map(|effect| api::QuotaEffect {
            project: effect.project.into(),
            before: to_resources(effect.before),
            after: to_resources(effect.after),
            quota: to_quota(&effect.quota),
        });
        proposal.plan.quotas = quotas.collect();
        proposal.plan.n_plus_one = member.is_none().then_some(api::NPlusOne {
            failing_before: failing_n_plus_one_before,
            failing_after: failing_n_plus_one_after,
        });
        Ok(proposal)
    }
}

fn digest(spec: &ApplySpec) -> String {
    let mut encoded = Vec::new();
    gantry_wire::encode_to(spec, &mut encoded).expect("opcodes are plain values");
    gantry_wire::hex(&Sha256::digest(encoded)[..16])
}

fn pin_nodes(work: &mut Work, plan: &ChangePlan) {
    let Work::Job(requests) = work else { return };
    for request in requests {
        if let OpCode::InstanceCreate(op) = &mut request.op {
            op.pnode = plan.nodes.first().cloned();
            op.snode = plan.nodes.get(1).cloned();
            op.group_name = None;
        }
    }
}

/// Finds the field in the description at `pointer` that a fault is about.
fn locate(manifest: &api::Manifest, pointer: &str, object: &str, fault: &Fault) -> InputError {
    let problem = with_gantry_names(&explain_fault(fault));
    if pointer.is_empty() {
        return InputError::new("", format!("cannot delete {object}: {problem}"));
    }
    let field =
        json!(manifest).pointer(pointer).and_then(|item| find_field(item, &fault.one_line()));
    InputError::new(&field.unwrap_or_default(), problem).below(pointer)
}
