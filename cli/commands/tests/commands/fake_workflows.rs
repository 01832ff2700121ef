//! The workflow actor of the fake cluster. It records requests and gives scripted replies.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use gantry_model::ids::{Serial, WorkflowId};
use gantry_model::messages::{
    ControlWorkflow, ListWorkflows, PreviewWorkflow, QueryWorkflow, StartWorkflow, WaitWorkflow,
    WorkflowUpdate,
};
use gantry_model::workflows::{
    JobDefaults, MovePlan, RepairPreview, RollingPreview, WorkflowControl, WorkflowEvent,
    WorkflowLogEntry, WorkflowPreview, WorkflowProblem, WorkflowRecord, WorkflowSpec,
    WorkflowStatus,
};
use gantry_wire::{AskError, Envelope, Message, RequestId, decode};
use uuid::Uuid;

use crate::fake_cluster::reply;
use crate::harness::NOW;

/// There is one workflow, which has every number. By default it has succeeded.
#[derive(Default)]
pub(crate) struct FakeWorkflows {
    pub(crate) started: Vec<StartWorkflow>,
    pub(crate) controls: Vec<WorkflowControl>,
    /// If set, the workflow is paused because of this.
    pub(crate) problem: Option<WorkflowProblem>,
    /// Whether a watch never gets a reply.
    pub(crate) is_silent: bool,
}

impl FakeWorkflows {
    /// Returns `None` if the request is never answered.
    pub(crate) fn answer(&mut self, envelope: &Envelope) -> Option<Result<Bytes, AskError>> {
        let body = &envelope.body;
        Some(match envelope.message.as_str() {
            StartWorkflow::WIRE_NAME => {
                self.started.push(decode(body).expect("decodes"));
                reply::<StartWorkflow>(&Ok(WorkflowId(3)))
            }
            PreviewWorkflow::WIRE_NAME => {
                let request: PreviewWorkflow = decode(body).expect("decodes");
                reply::<PreviewWorkflow>(&Ok(preview(&request.spec)))
            }
            ControlWorkflow::WIRE_NAME => {
                let request: ControlWorkflow = decode(body).expect("decodes");
                self.controls.push(request.control);
                reply::<ControlWorkflow>(&Ok(()))
            }
            ListWorkflows::WIRE_NAME => reply::<ListWorkflows>(&Ok(vec![self.record().summary()])),
            QueryWorkflow::WIRE_NAME => reply::<QueryWorkflow>(&Ok(self.record())),
            WaitWorkflow::WIRE_NAME if self.is_silent => return None,
            WaitWorkflow::WIRE_NAME => {
                let request: WaitWorkflow = decode(body).expect("decodes");
                let record = self.record();
                let new = record.log.iter().filter(|entry| entry.serial > request.log_after);
                let log = new.map(|entry| WorkflowLogEntry::clone(entry)).collect();
                reply::<WaitWorkflow>(&Ok(WorkflowUpdate { summary: record.summary(), log }))
            }
            other => panic!("the workflow actor got {other}"),
        })
    }

    fn record(&self) -> WorkflowRecord {
        let spec = match self.started.last() {
            Some(start) => start.spec.clone(),
            None => WorkflowSpec::Moves(MovePlan::default()),
        };
        let is_paused = self.problem.is_some();
        let event = WorkflowEvent::Message("The first line".to_owned());
        WorkflowRecord {
            id: WorkflowId(3),
            request: RequestId(Uuid::from_u128(3)),
            last_control: None,
            serial: Serial(4),
            status: if is_paused { WorkflowStatus::Paused } else { WorkflowStatus::Succeeded },
            abort: None,
            problem: self.problem.clone(),
            progress: spec.initial_progress(),
            spec: Arc::new(spec),
            job_defaults: JobDefaults::default(),
            jobs: Vec::new(),
            log: vec![Arc::new(WorkflowLogEntry { serial: 1, at: NOW, event })],
            started: NOW,
            resumed: NOW,
            ended: (!is_paused).then_some(NOW),
        }
    }
}

fn preview(spec: &WorkflowSpec) -> WorkflowPreview {
    match spec {
        WorkflowSpec::Moves(_) => WorkflowPreview::Moves,
        WorkflowSpec::Rolling(spec) => {
            let rounds = spec.nodes.iter().map(|node| vec![node.to_string()]).collect();
            WorkflowPreview::Rolling(RollingPreview { rounds, ..RollingPreview::default() })
        }
        WorkflowSpec::NodeMaintenance(_) => WorkflowPreview::NodeMaintenance(Vec::new()),
        WorkflowSpec::Repair(_) => WorkflowPreview::Repair(RepairPreview {
            lines: Vec::new(),
            errors: Vec::new(),
            states: BTreeMap::new(),
        }),
        other => panic!("no test previews {other:?}"),
    }
}
