//! OP_CLUSTER_VERIFY_GROUP: verifies the nodes of a group, runs the `cluster-verify` hooks on them
//! and asks their management controllers.

use gantry_engine::jobs::LockStage;
use gantry_engine::state::ClusterState;
use gantry_model::errors::Fault;
use gantry_model::ids::NodeUuid;
use gantry_model::jobs::hook_plan::{HookPlan, HookRun};
use gantry_model::jobs::steps::{Step, StepRecord, StepResult};
use gantry_model::opcodes::ClusterVerifyGroup;
use gantry_model::rpc::facts::{FactQuery, Facts, TypedQuery};
use gantry_model::verify::{Code, Finding, Problem, ReportOptions, VerifyReportPart};
use serde::{Deserialize, Serialize};

use crate::steps::guest;
use crate::verify::{CheckDepth, ControllerProbe, Evidence};
use crate::{Hook, HookEnv, HookObject, LogicalUnit, hooks, verify};

const HOOK: &str = "cluster-verify";

/// The findings, and the hook scripts and fence agents that still have to run.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Plan {
    lines: Vec<String>,
    is_good: bool,
    hooks: HookPlan,
    controllers: Vec<ControllerProbe>,
}

fn report_options(op: &ClusterVerifyGroup) -> ReportOptions<'_> {
    ReportOptions {
        error_codes: op.error_codes,
        ignored: &op.ignore_errors,
        skipped: &op.skip_checks,
        verbose: op.verbose,
        simulate_errors: op.debug_simulate_errors,
    }
}

fn online_nodes(op: &ClusterVerifyGroup, state: &ClusterState) -> Result<Vec<NodeUuid>, Fault> {
    let nodes = state.nodes_in(state.find_group(&op.group_name)?.uuid);
    Ok(nodes.filter(|node| !node.offline).map(|node| node.uuid).collect())
}

/// Returns the findings of the hook scripts and the fence agents. Their output is in the job log.
fn report_failed_programs(
    op: &ClusterVerifyGroup,
    plan: &Plan,
    done: &[StepRecord],
) -> VerifyReportPart {
    let failure = |(run, record): (&HookRun, &StepRecord)| {
        let text = match record.result.as_ref()? {
            StepResult::Done(outcome) if outcome.warnings.is_empty() => return None,
            StepResult::Done(_) => format!("a script in {HOOK}-post.d has failed"),
            StepResult::Failed(fault) => format!("its scripts did not run: {}", fault.one_line()),
        };
        let fix = "repair what it reports, or remove it; its output is in the warning above";
        let problem = Problem::new(Code::NodeHooks, text, fix.to_owned());
        Some((run.node_name.clone(), problem))
    };
    let of_hooks = plan.hooks.runs.iter().zip(done.iter().skip(1)).filter_map(failure);
    let probes = plan.controllers.iter().zip(done.iter().skip(1 + plan.hooks.runs.len()));
    let of_controllers = probes.filter_map(|(probe, record)| probe.find_problem(record));
    let mut findings = Vec::new();
    for (node, problem) in of_hooks.chain(of_controllers) {
        let is_error = !op.ignore_errors.contains(&problem.code);
        let problem = problem.error_if(is_error);
        findings.push(Finding { object: node.to_string(), problem, since: None, cause: None });
    }
    VerifyReportPart { findings, ..VerifyReportPart::default() }
}

impl LogicalUnit for ClusterVerifyGroup {
    type Plan = Plan;
    /// Clocks and versions are compared with the master's.
    const ON_MASTER_ONLY: bool = true;
    const UPDATES_CONFIG: bool = false;

    fn locks(&self, _stage: u32, state: &ClusterState) -> Result<LockStage, Fault> {
        Ok(verify::locks(state, state.find_group(&self.group_name)?.uuid))
    }

    fn facts(&self, state: &ClusterState) -> Result<Vec<(NodeUuid, FactQuery)>, Fault> {
        let nodes = verify::involved_nodes(state, state.find_group(&self.group_name)?.uuid);
        let mut queries = Evidence::queries(state, CheckDepth::Live, &nodes);
        let scripts = |node| (node, TypedQuery::hooks(HOOK).into());
        queries.extend(online_nodes(self, state)?.into_iter().map(scripts));
        Ok(queries)
    }

    fn check(&self, state: &ClusterState, facts: &Facts) -> Result<Plan, Fault> {
        let cluster = guest::cluster(state)?;
        let group = state.find_group(&self.group_name)?.uuid;
        let evidence = Evidence::from_facts(state, facts, CheckDepth::Live);
        let mut part =
            verify::check_groups(state, &evidence, Some(group))?.pop().unwrap_or_default();
        verify::truncate_findings(&mut part);
        report_options(self).apply(&mut part);
        let mut lines = report_options(self).format_part(&part, facts.now);
        lines.extend((!part.nodes.is_empty()).then(|| "* Hooks Results".to_owned()));
        let env = HookEnv::for_target(&cluster.name).set("CLUSTER_TAGS", cluster.tags.join(" "));
        let env = state.nodes_in(group).fold(env, |env, node| {
            env.set(format!("NODE_TAGS_{}", node.name), node.tags.join(" "))
        });
        let hook = Hook::for_nodes(HOOK, HookObject::Cluster, online_nodes(self, state)?);
        let hooks = hooks::plan_post_scripts(&self.clone().into(), &hook, env, state, facts);
        let reachable = state.nodes_in(group).filter(|node| evidence.is_reachable(node));
        let controllers = reachable.filter_map(|node| ControllerProbe::new(state, node)).collect();
        Ok(Plan { lines, is_good: part.is_healthy(), hooks, controllers })
    }

    fn steps(&self, plan: &Plan, done: &[StepRecord]) -> Vec<Step> {
        let mut steps = vec![verify::report_step("report the findings", &plan.lines)];
        steps.extend(plan.hooks.runs.iter().map(|run| plan.hooks.step(run)));
        steps.extend(plan.controllers.iter().map(ControllerProbe::step));
        let failed = report_failed_programs(self, plan, done).findings;
        if !failed.is_empty() {
            let lines: Vec<_> =
                failed.iter().map(|finding| report_options(self).format_finding(finding)).collect();
            steps.push(verify::report_step("report the failed scripts", &lines));
        }
        steps
    }

    fn result(&self, plan: &Plan, done: &[StepRecord]) -> Result<Self::Output, Fault> {
        Ok(plan.is_good && report_failed_programs(self, plan, done).is_healthy())
    }
}
