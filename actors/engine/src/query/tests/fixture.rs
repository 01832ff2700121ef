//! The fixture for query tests: a cluster state, an observed state and the other live data.

use std::collections::BTreeMap;

use gantry_model::config::DiskTemplate;
use gantry_model::errors::Fault;
use gantry_model::ids::{InstanceUuid, JobId, NodeUuid, RunEpoch};
use gantry_model::jobs::JobRecord;
use gantry_model::jobs::locks::LockRow;
use gantry_model::messages::{ClusterInfo, Report};
use gantry_model::opcodes::JobStatus;
use gantry_model::params::HypervisorKind;
use gantry_model::query::{Cell, Filter, Resource, Table};
use gantry_model::rpc::report::{
    GuestReport, GuestState, NodeInfo, PoolReport, ReportEvent, UnreadableGuest,
};
use gantry_model::units::{MiB, Timestamp};
use gantry_wire::BootId;
use serde::Deserialize as _;
use uuid::Uuid;

use crate::observed::ObservedState;
use crate::query::{InstancesByNode, LiveData, QueryParams, execute_query};
use crate::state::tests::sample::{Log, instance_id, instance_name};

pub(super) fn boot(number: u8) -> BootId {
    BootId(Uuid::from_u128(u128::from(number)))
}

pub(super) fn info(memory_free: u64) -> NodeInfo {
    NodeInfo {
        memory_total: MiB(4096),
        memory_free: MiB(memory_free),
        memory_node: MiB(512),
        memory_guests: Default::default(),
        memory_changes: None,
        disk_problems: BTreeMap::new(),
        storage_problems: Vec::new(),
        pools: vec![PoolReport {
            spindles: Default::default(),
            template: DiskTemplate::Fake,
            name: String::new(),
            total: MiB(10_000),
            free: MiB(9_000),
        }],
        cpus: 4,
        booted: Timestamp(5),
        boot_id: Uuid::from_u128(0xb007),
        cpu_sockets: 2,
        numa_nodes: 0,
        memory_huge_free: MiB(0),
        firewall_obstacle: None,
        hypervisors: vec![(HypervisorKind::Fake, "fake".into())],
        live_migration: vec![HypervisorKind::Fake],
        cpus_node: 0,
    }
}

pub(super) fn guest(instance: u8, state: GuestState) -> GuestReport {
    GuestReport {
        instance: instance_id(instance),
        name: instance_name(instance),
        hypervisor: HypervisorKind::Fake,
        state,
        epoch: RunEpoch(1),
        memory: MiB(256),
        vcpus: 2,
        pid: None,
        accelerator: String::new(),
        ends_on_reset: false,
        settings: None,
    }
}

pub(super) fn unreadable(instance: u8) -> UnreadableGuest {
    UnreadableGuest {
        instance: instance_id(instance),
        hypervisor: HypervisorKind::Fake,
        reason: "its record cannot be read".into(),
    }
}

#[derive(Default)]
pub(super) struct Fixture {
    pub(super) log: Log,
    pub(super) observed: ObservedState,
    pub(super) jobs: BTreeMap<JobId, JobStatus>,
    pub(super) archived: Vec<JobRecord>,
    pub(super) locks: Vec<LockRow>,
    pub(super) cluster: Option<ClusterInfo>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self { log: Log::new(), ..Self::default() }
    }

    /// Applies a full report from a node.
    pub(super) fn report(&mut self, node: NodeUuid, guests: Vec<GuestReport>) {
        self.report_with_unreadable(node, guests, Vec::new());
    }

    /// Applies a full report that includes unreadable guests.
    pub(super) fn report_with_unreadable(
        &mut self,
        node: NodeUuid,
        guests: Vec<GuestReport>,
        unreadable: Vec<UnreadableGuest>,
    ) {
        let events = vec![ReportEvent::Full { info: info(2048), guests, unreadable }];
        self.observed.apply_report(Report { node, boot: boot(1), first: 0, events });
    }

    pub(super) fn try_table(
        &self,
        resource: Resource,
        fields: &[&str],
        names: &[&str],
    ) -> Result<Table, Fault> {
        let owned =
            |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let fields = owned(fields);
        let names = owned(names);
        self.run_query(QueryParams {
            resource,
            fields: &fields,
            names: &names,
            filter: None,
            from: None,
        })
    }

    /// Returns `field` for each row that matches `filter`, which is given in its JSON form.
    pub(super) fn query_with_filter(
        &self,
        resource: Resource,
        field: &str,
        filter: &serde_json::Value,
    ) -> Result<Vec<serde_json::Value>, Fault> {
        let filter = Filter::deserialize(filter).expect("a filter");
        let fields = [field.to_owned()];
        let query = QueryParams {
            resource,
            fields: &fields,
            names: &[],
            filter: Some(&filter),
            from: None,
        };
        let table = self.run_query(query)?;
        let rows = table.rows.into_iter().map(|mut row| match row.remove(0) {
            Cell::Value(value) => value,
            other => serde_json::json!(format!("{other:?}")),
        });
        Ok(rows.collect())
    }

    pub(super) fn run_query(&self, query: QueryParams<'_>) -> Result<Table, Fault> {
        let live = LiveData {
            observed: &self.observed,
            jobs: &self.jobs,
            archived: &self.archived,
            locks: &self.locks,
            cluster: self.cluster.as_ref(),
            instances_by_node: &InstancesByNode::default(),
        };
        execute_query(&self.log.state, live, query)
    }

    pub(super) fn table(&self, resource: Resource, fields: &[&str], names: &[&str]) -> Table {
        self.try_table(resource, fields, names).expect("names that exist")
    }

    /// Returns one field of one row.
    pub(super) fn cell(&self, resource: Resource, field: &str, name: &str) -> Cell {
        let mut table = self.table(resource, &[field], &[name]);
        table.rows.remove(0).remove(0)
    }

    /// Returns the `status` field of an instance.
    pub(super) fn status(&self, instance: InstanceUuid) -> String {
        match self.cell(Resource::Instance, "status", &instance.to_string()) {
            Cell::Value(serde_json::Value::String(status)) => status,
            other => panic!("no status: {other:?}"),
        }
    }
}
