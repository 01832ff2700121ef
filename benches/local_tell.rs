//! Measures the cost of a `tell` to an actor on the same thread.

use crate::harness::{Budget, Figure, Options, time_per_op_ns};
use crate::local_fixture::{ASK_TIMEOUT, Add, PlainAdd, Receivers, run_with_receivers};

/// Number of `tell` calls per pass, small enough that a pass is rarely interrupted.
const TELLS: usize = 20_000;

pub(crate) fn run(options: &Options) -> anyhow::Result<Vec<Figure>> {
    let n_passes = options.passes(61);
    let n = options.repeats(TELLS);
    let [ours, actix, raw] = run_with_receivers(move |receivers| async move {
        let mut samples = [const { Vec::new() }; 3];
        for _ in 0..n_passes {
            for (series, ns) in samples.iter_mut().zip(run_pass(&receivers, n).await) {
                series.push(ns);
            }
        }
        samples
    })?;
    Ok(vec![
        Figure::from_passes("tell, same thread", "ns", &ours, ("plain actix", &actix))
            .with_budget(Budget::RatioMax(1.3)),
        Figure::from_passes("tell, same thread", "ns", &ours, ("raw tokio mpsc", &raw)),
    ])
}

/// Each measurement ends with an `ask`, which ensures that all messages have been handled.
async fn run_pass(receivers: &Receivers, n: usize) -> [f64; 3] {
    let ours = time_per_op_ns(n, async {
        for _ in 0..n {
            receivers.ours.tell(Add(1)).expect("the queue is unbounded");
        }
        receivers.ours.ask(Add(0), ASK_TIMEOUT).await.expect("the actor is running");
    });
    let actix = time_per_op_ns(n, async {
        for _ in 0..n {
            receivers.actix.do_send(PlainAdd(1));
        }
        receivers.actix.send(PlainAdd(0)).await.expect("the actor is running");
    });
    let raw = time_per_op_ns(n, async {
        for _ in 0..n {
            receivers.raw.send((1, None)).expect("the task is running");
        }
        let (reply, sum) = tokio::sync::oneshot::channel();
        receivers.raw.send((0, Some(reply))).expect("the task is running");
        sum.await.expect("the task is running");
    });
    [ours.await, actix.await, raw.await]
}
