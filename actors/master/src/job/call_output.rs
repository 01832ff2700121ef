//! Copies the output and progress of a long-running call into the job's log.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, LocalBoxFuture, select};
use gantry_engine::jobs::CallEnd;
use gantry_engine::state::JobFact;
use gantry_model::ids::{InstanceUuid, NodeUuid};
use gantry_model::jobs::LogKind;
use gantry_model::rpc::facts::{Fact, FactQuery};

use super::{JobActor, gather_facts};

/// Returns the delay before the next poll, and whether to keep all lines or only the last one.
/// This keeps the log of a script that prints for a whole day below a megabyte.
fn poll_schedule(n_answers: u32) -> (Duration, bool) {
    match n_answers {
        // A progress bar needs two reports to show a rate.
        0..2 => (Duration::from_secs(1), true),
        2..60 => (Duration::from_secs(2), true),
        60..100 => (Duration::from_secs(10), true),
        _ => (Duration::from_secs(60), false),
    }
}

impl JobActor {
    /// Runs `call` and logs its output. All lines are committed before the result is returned.
    pub(super) fn run_and_log_output(
        &self,
        node: NodeUuid,
        instance: InstanceUuid,
        op_idx: u32,
        call: impl Future<Output = CallEnd> + 'static,
    ) -> LocalBoxFuture<'static, CallEnd> {
        let context = self.context.clone();
        let master = self.master.clone();
        let placement = self.placement();
        let poll_output = async move |keeps_all: bool| {
            let queries = vec![(node, FactQuery::CallOutput { instance })];
            let mut facts = gather_facts(context.clone(), queries).await;
            let Some((_, _, Fact::CallOutput { lines, progress })) = facts.answers.pop() else {
                return false;
            };
            let n_skipped = if keeps_all { 0 } else { lines.len().saturating_sub(1) };
            let log = |text| JobFact::log(op_idx, facts.now, LogKind::Info, text);
            let mut lines: Vec<_> = lines.into_iter().skip(n_skipped).map(log).collect();
            lines.extend(progress.map(|progress| JobFact::progress(op_idx, facts.now, progress)));
            if lines.is_empty() {
                return false;
            }
            // If this placement is stale, the job's next commit detects that.
            master.commit(&context, placement, lines).await.is_ok()
        };
        Box::pin(async move {
            let mut call = pin!(call);
            let mut n_answers = 0;
            loop {
                let (delay, keeps_all) = poll_schedule(n_answers);
                if let Ok(end) = tokio::time::timeout(delay, &mut call).await {
                    return end;
                }
                match select(&mut call, pin!(poll_output(keeps_all))).await {
                    Either::Left((end, polling)) => {
                        polling.await;
                        return end;
                    }
                    Either::Right((had_output, _)) => n_answers += u32::from(had_output),
                }
            }
        })
    }
}
