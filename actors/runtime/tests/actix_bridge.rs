//! Tests of the bridge to plain actix: over QUIC, and in virtual time where deadlines matter.

use std::num::NonZeroUsize;
use std::time::Duration;

use actix::{Actor as _, AsyncContext as _, MailboxError, ResponseFuture};
use gantry_runtime::{
    ActorEvent, ActorRef, AskOptions, Checked, MailboxLimits, Platform, Publication, QuickNode,
    SpawnOptions, System, simulate,
};
use gantry_wire::{Access, AskError, Message, NotDelivered, Role};
use tokio::time::sleep;

use crate::fixture::*;

/// Timeout for waiting on another thread. Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The duration of a handler that no test waits for.
const HOUR_MS: u64 = 3_600_000;

/// In virtual time, a sleep of any length ends only after all actors have become idle.
const UNTIL_IDLE: Duration = Duration::from_millis(1);

/// The path of the published actor.
const JOURNAL: &str = "/journal";

macro_rules! actix_messages {
    ($($name:ident),*) => {$(
        impl actix::Message for $name {
            type Result = <$name as Message>::Reply;
        }
    )*};
}

/// A message that no peer on the network may send.
#[derive(serde::Serialize, serde::Deserialize)]
struct Erase;

impl Message for Erase {
    const WIRE_NAME: &'static str = "test.erase";
    const ACCESS: Access = Access::OperateLocal;
    type Reply = ();
}

actix_messages!(Note, Break, Hold, Later, Erase);

/// A plain actix actor that writes its notes to a log.
struct Journal {
    log: EventLog,
}

impl actix::Actor for Journal {
    type Context = actix::Context<Self>;
}

impl actix::Handler<Note> for Journal {
    type Result = u64;

    fn handle(&mut self, message: Note, _ctx: &mut actix::Context<Self>) -> u64 {
        log_event(&self.log, message.0);
        entries(&self.log).len() as u64
    }
}

impl actix::Handler<Erase> for Journal {
    type Result = ();

    fn handle(&mut self, _message: Erase, _ctx: &mut actix::Context<Self>) {
        self.log.lock().clear();
    }
}

impl actix::Handler<Break> for Journal {
    type Result = ();

    fn handle(&mut self, message: Break, _ctx: &mut actix::Context<Self>) {
        panic!("{}", message.0);
    }
}

impl actix::Handler<Hold> for Journal {
    type Result = ();

    fn handle(&mut self, message: Hold, ctx: &mut actix::Context<Self>) {
        ctx.wait(actix::fut::wrap_future::<_, Self>(sleep(Duration::from_millis(message.0))));
    }
}

impl actix::Handler<Later> for Journal {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, message: Later, _ctx: &mut actix::Context<Self>) -> ResponseFuture<()> {
        Box::pin(sleep(Duration::from_millis(message.0)))
    }
}

fn start_journal() -> (actix::Addr<Journal>, EventLog) {
    let log = EventLog::default();
    (Journal { log: log.clone() }.start(), log)
}

fn numbers(n: u64) -> Vec<String> {
    (0..n).map(|number| number.to_string()).collect()
}

fn options_for_mailbox(messages: usize) -> SpawnOptions {
    let mailbox = MailboxLimits { messages, ..MailboxLimits::default() };
    SpawnOptions { mailbox, ..SpawnOptions::default() }
}

/// Two real nodes. The server has published a journal.
struct NodePair {
    client: QuickNode,
    server: QuickNode,
    log: EventLog,
}

impl NodePair {
    fn remote<M: Message>(&self, at: &str) -> ActorRef<M> {
        self.client.system.remote(QuickNode::node_id(2), path(at))
    }
}

/// Runs `test` in an actix system of its own, as a program would.
fn run_over_quic(test: impl AsyncFnOnce(&NodePair)) {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes_dir = dir.path().join("nodes");
    actix::System::new().block_on(async {
        let client = QuickNode::start(&nodes_dir, 1).expect("starts");
        let server = QuickNode::start(&nodes_dir, 2).expect("starts");
        client.add_peer(2, server.addr);
        let (journal, log) = start_journal();
        let publication =
            Publication::new(journal).on::<Note>().on::<Erase>().on::<Break>().on::<Later>();
        publication.publish(&server.system, path(JOURNAL)).expect("a free path");
        let nodes = NodePair { client, server, log };
        test(&nodes).await;
        for node in [nodes.client, nodes.server] {
            assert!(node.system.shutdown(TIMEOUT).await);
            node.system.platform().stop();
        }
    });
}

/// There are more messages than fit into an actix mailbox, and no reply is awaited in between.
#[test]
fn tells_and_asks_from_actix_reach_a_remote_actix_actor_in_order() {
    run_over_quic(async |nodes| {
        let journal = nodes.remote::<Note>(JOURNAL).recipient(TIMEOUT);
        let mut asks = Vec::new();
        for number in 0..100_u64 {
            let message = Note(number.to_string());
            if number.is_multiple_of(2) {
                journal.do_send(message);
            } else {
                asks.push((number, journal.send(message)));
            }
        }
        for (number, ask) in asks {
            assert_eq!(ask.await, Ok(number + 1));
        }
        assert_eq!(entries(&nodes.log), numbers(100));
    });
}

#[test]
fn a_checked_recipient_tells_the_outcomes_of_a_remote_actor_apart() {
    run_over_quic(async |nodes| {
        let (_probe, _) = probe(&nodes.server.system, "/probe/1", SpawnOptions::default());
        let present = nodes.remote::<Note>("/probe/1").checked_recipient(TIMEOUT);
        assert_eq!(present.send(Checked(note("x"))).await, Ok(Ok(1)));

        let absent = nodes.remote::<Note>("/probe/2").checked_recipient(TIMEOUT);
        let no_such_actor = AskError::NotDelivered(NotDelivered::NoSuchActor("/probe/2".into()));
        assert_eq!(absent.send(Checked(note("x"))).await, Ok(Err(no_such_actor)));

        let breaking = nodes.remote::<Break>("/probe/1").checked_recipient(TIMEOUT);
        let unknown = AskError::Unknown("the handler panicked: boom".into());
        assert_eq!(breaking.send(Checked(Break("boom".into()))).await, Ok(Err(unknown)));
    });
}

#[test]
fn a_recipient_for_a_path_works_again_when_the_path_gets_an_actor() {
    run_over_quic(async |nodes| {
        let recipient = nodes.remote::<Note>("/probe/1").recipient(TIMEOUT);
        assert_eq!(recipient.send(note("x")).await, Err(MailboxError::Closed));
        let (_probe, _) = probe(&nodes.server.system, "/probe/1", SpawnOptions::default());
        assert_eq!(recipient.send(note("x")).await, Ok(1));
    });
}

#[test]
fn peers_can_send_only_published_messages_that_their_role_allows() {
    run_over_quic(async |nodes| {
        let erased = nodes.remote::<Erase>(JOURNAL).ask(Erase, TIMEOUT).await;
        let is_forbidden =
            matches!(erased, Err(AskError::NotDelivered(NotDelivered::Forbidden { .. })));
        assert!(is_forbidden, "{erased:?}");

        let held = nodes.remote::<Hold>(JOURNAL).ask(Hold(0), TIMEOUT).await;
        let is_unknown_message =
            matches!(held, Err(AskError::NotDelivered(NotDelivered::NotUnderstood { .. })));
        assert!(is_unknown_message, "{held:?}");
    });
}

#[test]
fn slow_asks_do_not_delay_a_later_one() {
    run_over_quic(async |nodes| {
        let journal = nodes.remote::<Later>(JOURNAL).recipient(TIMEOUT * 2);
        let _slow_asks: Vec<_> = (0..100).map(|_| journal.send(Later(HOUR_MS))).collect();
        assert_eq!(journal.send(Later(0)).timeout(TIMEOUT).await, Ok(()));
    });
}

#[test]
fn a_panic_of_the_actix_actor_ends_the_ask_and_frees_the_path() {
    run_over_quic(async |nodes| {
        let mut watch = nodes.server.system.watch(&path(JOURNAL));
        let outcome = nodes.remote::<Break>(JOURNAL).ask(Break("boom".into()), TIMEOUT).await;
        let expected = AskError::Unknown("the actix actor ended without an answer".into());
        assert_eq!(outcome, Err(expected));

        let event = tokio::time::timeout(TIMEOUT, watch.next()).await;
        assert!(matches!(event, Ok(Some(ActorEvent::Stopped { .. }))), "{event:?}");
        let outcome = nodes.remote::<Note>(JOURNAL).ask(note("x"), TIMEOUT).await;
        assert_eq!(outcome, Err(NotDelivered::NoSuchActor(JOURNAL.into()).into()));
    });
}

#[test]
fn a_shutdown_of_the_other_node_ends_a_pending_ask() {
    run_over_quic(async |nodes| {
        let journal = nodes.remote::<Later>(JOURNAL).checked_recipient(TIMEOUT * 2);
        let pending = journal.send(Checked(Later(HOUR_MS)));
        assert_eq!(journal.send(Checked(Later(0))).await, Ok(Ok(())), "both have started");
        assert!(nodes.server.system.shutdown(TIMEOUT).await);
        let outcome = pending.timeout(TIMEOUT).await;
        assert!(matches!(outcome, Ok(Err(AskError::Unknown(_)))), "{outcome:?}");
    });
}

#[test]
fn a_full_mailbox_rejects_a_send_and_drops_a_do_send() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", options_for_mailbox(2));
        probe.to::<Hold>().tell(Hold(1_000)).expect("not full");
        sleep(UNTIL_IDLE).await;
        let recipient = probe.to::<Note>().checked_recipient(TIMEOUT);
        for text in ["first", "second", "third"] {
            recipient.do_send(Checked(note(text)));
        }
        let full = AskError::NotDelivered(NotDelivered::MailboxFull("/probe/1".into()));
        assert_eq!(recipient.send(Checked(note("fourth"))).await, Ok(Err(full)));

        sleep(2 * SECOND).await;
        let notes = probe.to::<Notes>().ask(Notes, SECOND).await.expect("an answer");
        assert_eq!(notes, ["held", "first", "second"]);
    });
}

#[test]
fn a_message_from_actix_expires_in_our_mailbox() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        probe.to::<Hold>().tell(Hold(10_000)).expect("not full");
        let recipient = probe.to::<Note>().checked_recipient(SECOND);
        recipient.do_send(Checked(note("told")));
        let outcome = recipient.send(Checked(note("asked"))).await;
        assert!(matches!(outcome, Ok(Err(AskError::NotStarted(_)))), "{outcome:?}");
        let notes = probe.to::<Notes>().ask(Notes, TIMEOUT).await.expect("an answer");
        assert_eq!(notes, ["held"]);
    });
}

#[test]
fn a_recipient_closes_when_its_local_actor_has_stopped() {
    simulate(async {
        let system = system();
        let (probe, _) = probe(&system, "/probe/1", SpawnOptions::default());
        let recipient = probe.to::<Note>().recipient(SECOND);
        assert_eq!(recipient.send(note("x")).await, Ok(1));
        assert!(system.stop_and_wait(path("/probe/1"), SECOND).await);
        assert_eq!(recipient.send(note("x")).await, Err(MailboxError::Closed));
        assert!(!recipient.connected());
    });
}

/// Publishes a journal that handles nothing for a minute. It may have two messages in flight, and
/// three more may wait at its path.
fn publish_stuck_journal(system: &System) -> (ActorRef<Note>, EventLog) {
    let (journal, log) = start_journal();
    journal.do_send(Hold(60_000));
    Publication::new(journal)
        .on::<Note>()
        .with_in_flight_max(NonZeroUsize::new(2).expect("it is not zero"))
        .with_options(options_for_mailbox(3))
        .publish(system, path(JOURNAL))
        .expect("a free path");
    (system.actor_ref(path(JOURNAL)), log)
}

#[test]
fn a_stuck_actix_actor_fills_the_mailbox_at_its_path() {
    simulate(async {
        let system = system();
        let (journal, log) = publish_stuck_journal(&system);
        let options = AskOptions::within(TIMEOUT);
        for text in numbers(5) {
            journal.tell_with(Note(text), &options).expect("not full");
            sleep(UNTIL_IDLE).await;
        }
        assert_eq!(journal.tell(note("x")), Err(NotDelivered::MailboxFull(JOURNAL.into())));
        sleep(TIMEOUT).await;
        assert_eq!(entries(&log), numbers(5), "every accepted message arrives");
    });
}

#[test]
fn a_message_that_expires_in_the_actix_mailbox_is_not_handled() {
    simulate(async {
        let system = system();
        let (journal, log) = publish_stuck_journal(&system);
        let outcome = journal.ask(note("expired"), SECOND).await;
        assert!(matches!(outcome, Err(AskError::Unknown(_))), "{outcome:?}");
        assert_eq!(journal.ask(note("patient"), TIMEOUT).await, Ok(1));
        assert_eq!(entries(&log), ["patient"]);
    });
}

/// Two messages are cancelled, two stay in flight, and the others never reach actix.
#[test]
fn expired_messages_do_not_pile_up_in_the_actix_mailbox() {
    simulate(async {
        let system = system();
        let (journal, log) = publish_stuck_journal(&system);
        let mut had_no_effect = Vec::new();
        for text in numbers(6) {
            let error = journal.ask(Note(text), SECOND).await.expect_err("it is stuck");
            had_no_effect.push(error.had_no_effect());
        }
        assert_eq!(had_no_effect, [false, false, false, false, true, true]);
        assert_eq!(journal.ask(note("patient"), TIMEOUT).await, Ok(3));
        assert_eq!(entries(&log), ["2", "3", "patient"]);
    });
}

#[test]
fn a_published_recipient_refuses_a_reader_and_serves_an_administrator() {
    simulate(async {
        let network = Loopback::default();
        let server = system();
        network.join(&server, Role::Candidate);
        let (journal, log) = start_journal();
        let publication = Publication::new(journal.recipient::<Note>()).on::<Note>();
        publication.publish(&server, path(JOURNAL)).expect("a free path");
        for (n, role, is_allowed) in [(2, Role::Reader, false), (3, Role::Admin, true)] {
            let client = system_on(Platform::simulated(1), n);
            network.join(&client, role);
            let journal = client.remote::<Note>(server.node(), path(JOURNAL));
            let outcome = journal.ask(note(role.as_str()), SECOND).await;
            assert_eq!(outcome.is_ok(), is_allowed, "{role}: {outcome:?}");
        }
        assert_eq!(entries(&log), ["admin"]);
    });
}

#[test]
fn a_message_for_an_actix_actor_that_has_stopped_has_no_effect() {
    simulate(async {
        let system = system();
        let (journal, _) = start_journal();
        let publication = Publication::new(journal.clone()).on::<Note>();
        publication.publish(&system, path(JOURNAL)).expect("a free path");
        sleep(UNTIL_IDLE).await;
        assert_eq!(journal.send(Break("boom".into())).await, Err(MailboxError::Closed));
        let outcome = system.actor_ref::<Note>(path(JOURNAL)).ask(note("x"), SECOND).await;
        assert_eq!(outcome, Err(AskError::NotStarted("the actix actor has stopped".into())));
    });
}

#[test]
fn a_watcher_learns_that_an_idle_actix_actor_has_stopped() {
    simulate(async {
        let system = system();
        let (journal, _) = start_journal();
        let publication = Publication::new(journal.clone()).on::<Note>();
        publication.publish(&system, path(JOURNAL)).expect("a free path");
        let mut watch = system.watch(&path(JOURNAL));
        sleep(TIMEOUT).await;
        journal.do_send(Break("boom".into()));
        let event = tokio::time::timeout(2 * SECOND, watch.next()).await;
        assert!(matches!(event, Ok(Some(ActorEvent::Stopped { .. }))), "{event:?}");
    });
}

#[test]
fn stopping_the_path_releases_the_actix_actor() {
    simulate(async {
        let system = system();
        let (journal, _) = start_journal();
        let weak = journal.downgrade();
        let publication = Publication::new(journal).on::<Note>();
        publication.publish(&system, path(JOURNAL)).expect("a free path");
        sleep(UNTIL_IDLE).await;
        assert!(weak.upgrade().is_some(), "the publication keeps it alive");
        assert!(system.stop_and_wait(path(JOURNAL), SECOND).await);
        sleep(UNTIL_IDLE).await;
        assert!(weak.upgrade().is_none());
    });
}
