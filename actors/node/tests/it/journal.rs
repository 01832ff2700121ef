//! Tests of the intent journal on real files and on a faulty disk.

use std::sync::{Arc, Barrier};

use gantry_model::config::GuestSpec;
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::ids::{InstanceUuid, JobAttempt, JobId, MasterTerm, Revision, RunEpoch};
use gantry_model::jobs::steps::{Direction, StepId, StepResult};
use gantry_model::messages::CallNode;
use gantry_model::names::InstanceName;
use gantry_model::params::FakeParams;
use gantry_model::rpc::calls::{CallOutcome, InstanceStart, NodeCall, NodeDelay};
use gantry_model::units::{MiB, Millis, Timestamp};
use gantry_node::journal::{Begin, Journal, JournalError, Medium};

use crate::faulty::FaultyDisk;

const NOW: Timestamp = Timestamp(1_795_330_800_000_000);

fn step(job: u64, seq: u32) -> StepId {
    StepId { job: JobId(job), op_idx: 0, seq, direction: Direction::Forward }
}

fn delay(step: StepId, ms: u64) -> CallNode {
    CallNode {
        step,
        term: MasterTerm(5),
        attempt: JobAttempt(1),
        oldest_unfinished_job: JobId(0),
        revision: Revision(0),
        transfer_bandwidth: MiB(0),
        call: NodeCall::NodeDelay(NodeDelay::new(Millis(ms))),
    }
}

fn start(step: StepId, epoch: u64) -> CallNode {
    let spec = GuestSpec {
        instance: InstanceUuid(uuid::Uuid::from_u128(7)),
        name: InstanceName::new("web1").expect("valid"),
        hvparams: FakeParams::default().into(),
        memory: MiB(128),
        vcpus: 1,
        disks: Vec::new(),
        nics: Vec::new(),
        epoch: RunEpoch(epoch),
        network_port: None,
        tags: Vec::new(),
        uid_pool: Vec::new(),
        limits: Default::default(),
        networks: Default::default(),
        machine: Default::default(),
        dimms: Vec::new(),
        balloon: None,
        cpu_level: 0,
        cloud_init: None,
        host_key_seed: Default::default(),
        pci_devices: Vec::new(),
        pci_pools: Default::default(),
        metadata: None,
    };
    let call = NodeCall::InstanceStart(InstanceStart { spec, paused: false });
    CallNode { call, ..delay(step, 0) }
}

fn done(note: &str) -> StepResult {
    StepResult::Done(CallOutcome::with_notes(vec![note.to_owned()]))
}

fn open_journal() -> (tempfile::TempDir, Journal) {
    let dir = tempfile::tempdir().expect("a directory");
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens");
    (dir, journal)
}

#[test]
fn a_step_is_new_then_open_then_finished() {
    let (_dir, journal) = open_journal();
    let call = delay(step(1, 0), 10);
    assert_eq!(journal.begin(&call, NOW).expect("new"), Begin::New);
    assert_eq!(journal.begin(&call, NOW).expect("open"), Begin::Open(Box::new(call.clone())));
    journal.finish(call.step, &done("waited")).expect("recorded");
    assert_eq!(journal.begin(&call, NOW).expect("over"), Begin::Finished(done("waited")));
}

#[test]
fn the_journal_survives_reopening() {
    let (dir, journal) = open_journal();
    let finished = delay(step(1, 0), 10);
    let open = delay(step(1, 1), 10);
    journal.begin(&finished, NOW).expect("new");
    journal.finish(finished.step, &done("a")).expect("recorded");
    journal.begin(&open, NOW).expect("new");
    drop(journal);
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens again");
    assert_eq!(journal.begin(&finished, NOW).expect("over"), Begin::Finished(done("a")));
    assert!(journal.may_have_begun(open.step));
    assert_eq!(journal.list_open_intents().expect("reads"), vec![open]);
    let old = CallNode { term: MasterTerm(4), ..delay(step(1, 2), 1) };
    assert!(matches!(
        journal.begin(&old, NOW),
        Err(JournalError::StaleTerm { given: MasterTerm(4), seen: MasterTerm(5) })
    ));
}

#[test]
fn a_new_attempt_gets_the_result_of_the_old_one() {
    let (_dir, journal) = open_journal();
    let call = delay(step(1, 0), 10);
    journal.begin(&call, NOW).expect("new");
    journal.finish(call.step, &done("a")).expect("recorded");
    let again = CallNode { attempt: JobAttempt(2), term: MasterTerm(6), ..call.clone() };
    assert_eq!(journal.begin(&again, NOW).expect("over"), Begin::Finished(done("a")));
    assert!(matches!(journal.begin(&call, NOW), Err(JournalError::StaleTerm { .. })));
    let late = CallNode { term: MasterTerm(6), ..call };
    assert!(matches!(journal.begin(&late, NOW), Err(JournalError::StaleAttempt { .. })));
}

#[test]
fn attempts_are_fenced_per_job() {
    let (_dir, journal) = open_journal();
    journal.admit(MasterTerm(5), JobAttempt(9), JobId(1)).expect("admitted");
    journal.admit(MasterTerm(5), JobAttempt(1), JobId(2)).expect("admitted");
    let error = journal.admit(MasterTerm(5), JobAttempt(8), JobId(1)).expect_err("stale");
    assert_eq!(error.code(), FaultCode::StaleToken);
}

#[test]
fn a_refused_call_leaves_no_trace() {
    let (_dir, journal) = open_journal();
    journal.admit(MasterTerm(5), JobAttempt(9), JobId(1)).expect("admitted");
    let flushes = journal.n_flushes();
    journal.begin(&delay(step(1, 0), 10), NOW).expect_err("stale attempt");
    assert_eq!(journal.n_flushes(), flushes);
    assert!(journal.list_open_intents().expect("reads").is_empty());
}

#[test]
fn another_call_under_the_same_step_is_refused_and_both_are_named() {
    let (_dir, journal) = open_journal();
    journal.begin(&delay(step(1, 0), 10), NOW).expect("new");
    let error = journal.begin(&start(step(1, 0), 1), NOW).expect_err("another call");
    assert_eq!(error.code(), FaultCode::InternalError);
    let text = error.to_string();
    assert!(text.contains("node.delay") && text.contains("instance.start"), "{text}");
    let other_parameters = journal.begin(&delay(step(1, 0), 11), NOW);
    assert!(matches!(other_parameters, Err(JournalError::OtherCall { .. })));
}

#[test]
fn a_start_of_an_older_epoch_is_refused_even_after_pruning() {
    let (dir, journal) = open_journal();
    let newer = start(step(2, 0), 4);
    journal.begin(&newer, NOW).expect("new");
    journal.finish(newer.step, &done("runs")).expect("recorded");
    journal.prune(JobId(3)).expect("pruned");
    drop(journal);
    let journal = Journal::open(&dir.path().join("agent.redb")).expect("opens again");
    let error = journal.begin(&start(step(3, 0), 3), NOW).expect_err("older");
    assert!(matches!(error, JournalError::StaleEpoch { seen: RunEpoch(4), .. }), "{error}");
    assert_eq!(journal.begin(&start(step(3, 1), 4), NOW).expect("the same epoch"), Begin::New);
}

#[test]
fn an_open_start_superseded_by_a_newer_epoch_is_refused() {
    let (_dir, journal) = open_journal();
    journal.begin(&start(step(1, 0), 1), NOW).expect("new");
    journal.begin(&start(step(1, 1), 2), NOW).expect("new");
    assert!(matches!(
        journal.begin(&start(step(1, 0), 1), NOW),
        Err(JournalError::StaleEpoch { .. })
    ));
}

#[test]
fn installing_a_master_term_returns_the_results_so_far() {
    let (_dir, journal) = open_journal();
    let finished = delay(step(1, 0), 10);
    let open = delay(step(1, 1), 10);
    journal.begin(&finished, NOW).expect("new");
    journal.finish(finished.step, &done("a")).expect("recorded");
    journal.begin(&open, NOW).expect("new");
    let steps = [finished.step, open.step, step(1, 2)];
    let results = journal.install_term(MasterTerm(8), &steps).expect("installed");
    assert_eq!(results, vec![(steps[0], Some(done("a"))), (steps[1], None), (steps[2], None)]);
    assert!(matches!(journal.begin(&open, NOW), Err(JournalError::StaleTerm { .. })));
    assert!(matches!(
        journal.install_term(MasterTerm(7), &steps),
        Err(JournalError::StaleTerm { .. })
    ));
    journal.install_term(MasterTerm(8), &steps).expect("the same again");
}

#[test]
fn settled_jobs_are_forgotten_and_never_begin_again() {
    let (_dir, journal) = open_journal();
    for job in 1..=3 {
        journal.begin(&delay(step(job, 0), 10), NOW).expect("new");
    }
    let later = CallNode { oldest_unfinished_job: JobId(3), ..delay(step(3, 1), 10) };
    journal.begin(&later, NOW).expect("new");
    assert!(!journal.may_have_begun(step(1, 0)) && journal.may_have_begun(step(3, 0)));
    let open: Vec<_> =
        journal.list_open_intents().expect("reads").iter().map(|call| call.step).collect();
    assert_eq!(open, [step(3, 0), step(3, 1)]);
    assert!(matches!(
        journal.begin(&delay(step(2, 0), 10), NOW),
        Err(JournalError::Settled { job: JobId(2), below: JobId(3) })
    ));
    journal.finish(step(2, 0), &done("late")).expect("a late result is ignored");
}

#[test]
fn the_highest_seen_revision_is_recorded() {
    let (_dir, journal) = open_journal();
    assert_eq!(journal.revision().expect("reads"), Revision(0));
    // A master term is identified by the revision at which it began.
    journal.begin(&delay(step(1, 0), 10), NOW).expect("new");
    assert_eq!(journal.revision().expect("reads"), Revision(5));
    let call = CallNode { revision: Revision(40), ..delay(step(1, 1), 10) };
    journal.begin(&call, NOW).expect("new");
    journal.record_revision(Revision(30)).expect("older");
    assert_eq!(journal.revision().expect("reads"), Revision(40));
}

#[test]
fn no_call_can_settle_its_own_job() {
    let (_dir, journal) = open_journal();
    let call = CallNode { oldest_unfinished_job: JobId(99), ..delay(step(3, 0), 10) };
    journal.begin(&call, NOW).expect("new");
    assert_eq!(journal.begin(&call, NOW).expect("open"), Begin::Open(Box::new(call.clone())));
}

#[test]
fn a_recorded_result_cannot_be_changed() {
    let (_dir, journal) = open_journal();
    let call = delay(step(1, 0), 10);
    assert!(matches!(journal.finish(call.step, &done("a")), Err(JournalError::NotBegun { .. })));
    journal.begin(&call, NOW).expect("new");
    journal.finish(call.step, &done("a")).expect("recorded");
    journal.finish(call.step, &done("a")).expect("the same again");
    let failed = StepResult::Failed(Fault::new(FaultCode::WrongState, "no"));
    assert!(matches!(journal.finish(call.step, &failed), Err(JournalError::OtherResult { .. })));
    assert_eq!(journal.begin(&call, NOW).expect("over"), Begin::Finished(done("a")));
}

#[test]
fn concurrent_writers_share_flushes() {
    const WRITERS: u64 = 32;
    let (_dir, journal) = open_journal();
    let journal = Arc::new(journal);
    let barrier = Arc::new(Barrier::new(WRITERS as usize));
    let before = journal.n_flushes();
    let threads: Vec<_> = (0..WRITERS)
        .map(|i| {
            let journal = journal.clone();
            let barrier = barrier.clone();
            std::thread::spawn(move || {
                let call = delay(step(1 + i, 0), 10);
                barrier.wait();
                assert_eq!(journal.begin(&call, NOW).expect("new"), Begin::New);
                journal.finish(call.step, &done("x")).expect("recorded");
            })
        })
        .collect();
    for thread in threads {
        thread.join().expect("no panic");
    }
    let flushes = journal.n_flushes() - before;
    assert!(flushes < 2 * WRITERS, "{flushes} flushes for {} writes", 2 * WRITERS);
    assert!(journal.list_open_intents().expect("reads").is_empty());
}

#[test]
fn calls_that_wait_for_a_thread_share_one_flush() {
    let (_dir, journal) = open_journal();
    let before = journal.n_flushes();
    let queue = |job| journal.queue_intent(delay(step(job, 0), 10), NOW).expect("encodes");
    let intents: Vec<_> = (1..=50).map(queue).collect();
    for intent in intents {
        assert_eq!(journal.commit_intent(intent).expect("new"), Begin::New);
    }
    assert_eq!(journal.n_flushes() - before, 1);
    assert_eq!(journal.list_open_intents().expect("reads").len(), 50);
}

#[test]
fn an_intent_that_was_given_up_before_a_flush_is_not_recorded() {
    let (_dir, journal) = open_journal();
    drop(journal.queue_intent(delay(step(1, 0), 10), NOW).expect("encodes"));
    assert!(journal.list_open_intents().expect("reads").is_empty());
}

#[test]
fn acknowledged_results_survive_a_power_cut() {
    let disk = FaultyDisk::default();
    for round in 0..20 {
        let journal = Journal::open_on(disk.medium()).expect("opens");
        for seq in 0..round {
            let begun = journal.begin(&delay(step(1, seq), 10), NOW).expect("there");
            assert_eq!(begun, Begin::Finished(done(&seq.to_string())), "round {round}");
        }
        let call = delay(step(1, round), 10);
        assert_eq!(journal.begin(&call, NOW).expect("new"), Begin::New);
        journal.finish(call.step, &done(&round.to_string())).expect("recorded");
        // Leak the journal: a power cut does not close the file cleanly.
        std::mem::forget(journal);
        disk.cut_power();
    }
}

#[test]
fn a_full_disk_refuses_calls_until_space_is_freed() {
    let disk = FaultyDisk::default();
    let journal = Journal::open_on(disk.medium()).expect("opens");
    disk.set_full(true);
    let big = |seq| {
        let mut call = start(step(1, seq), 1);
        if let NodeCall::InstanceStart(start) = &mut call.call {
            start.spec.tags = vec!["x".repeat(50_000)];
        }
        call
    };
    let (seq, error) = (0..1_000)
        .find_map(|seq| journal.begin(&big(seq), NOW).err().map(|error| (seq, error)))
        .expect("the disk fills up");
    let fault = error.to_fault("begin");
    assert_eq!(fault.code, FaultCode::EnvironmentError);
    assert!(fault.retryable, "{fault:?}");
    assert!(!journal.may_have_begun(step(1, seq)), "refused before any effect");
    assert!(seq == 0 || journal.may_have_begun(step(1, seq - 1)));
    disk.set_full(false);
    let begun = journal.begin(&big(seq), NOW).expect("space was freed");
    assert!(matches!(begun, Begin::New | Begin::Open(_)));
    for earlier in 0..seq {
        assert!(matches!(journal.begin(&big(earlier), NOW), Ok(Begin::Open(_))), "{earlier}");
    }
}

#[test]
fn a_failed_flush_is_never_reported_as_success() {
    let disk = FaultyDisk::default();
    let journal = Journal::open_on(disk.medium()).expect("opens");
    disk.fail_sync(true);
    let call = delay(step(1, 0), 10);
    assert!(matches!(journal.begin(&call, NOW), Err(JournalError::Disk { .. })));
    assert!(matches!(journal.begin(&call, NOW), Err(JournalError::Disk { .. })));
    disk.fail_sync(false);
    disk.cut_power();
    journal.begin(&call, NOW).expect("the disk is back");
    journal.finish(call.step, &done("a")).expect("recorded");
    disk.cut_power();
    drop(journal);
    let journal = Journal::open_on(disk.medium()).expect("opens again");
    assert_eq!(journal.begin(&call, NOW).expect("over"), Begin::Finished(done("a")));
}

#[test]
fn the_error_for_an_invalid_journal_names_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("agent.redb");
    std::fs::write(&path, b"something else entirely").expect("written");
    let error = Journal::open(&path).expect_err("not a journal");
    assert!(error.to_string().contains("agent.redb"), "{error}");
}

#[test]
fn a_partly_created_file_does_not_prevent_opening() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("agent.redb.new"), b"half").expect("written");
    Journal::open(&dir.path().join("agent.redb")).expect("opens");
}

#[test]
fn a_journal_of_another_format_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("agent.redb");
    drop(Journal::open(&path).expect("opens"));
    let db = redb::Database::open(&path).expect("opens");
    let txn = db.begin_write().expect("begins");
    {
        let meta = redb::TableDefinition::<'_, &str, u64>::new("meta");
        txn.open_table(meta).expect("is there").insert("format", 2).expect("set");
    }
    txn.commit().expect("committed");
    drop(db);
    let error = Journal::open(&path).expect_err("a newer format");
    assert!(matches!(error, JournalError::Format { found: 2, supported: 1, .. }), "{error}");
}

#[test]
fn a_database_that_panics_is_a_damaged_journal() {
    let panics = Arc::new(|| panic!("as the database does with some files"));
    let opened = Journal::open_on(Medium::Backend("agent.redb".into(), panics));
    assert!(opened.expect_err("no journal").is_damage());
}
