//! Example: a plain actix actor on one node is used over QUIC by a plain actix actor on another.
//!
//! Neither actor knows about the runtime. Only `run` and the `impl` of `Message` do.

use std::error::Error;
use std::time::Duration;
use std::{env, process};

use actix::{Actor, ActorContext as _, Context, Handler, MailboxError, Recipient, ResponseFuture};
use gantry_runtime::{Checked, Publication, QuickNode};
use gantry_wire::{Access, ActorPath};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Takes items from the stock, and returns how many are left.
#[derive(serde::Serialize, serde::Deserialize)]
struct Take(u32);

impl actix::Message for Take {
    type Result = u32;
}

impl gantry_wire::Message for Take {
    const WIRE_NAME: &'static str = "stock.take";
    const ACCESS: Access = Access::Operate;
    type Reply = u32;
}

/// Stops when it is empty.
struct Stock {
    n_items: u32,
}

impl Actor for Stock {
    type Context = Context<Self>;
}

impl Handler<Take> for Stock {
    type Result = u32;

    fn handle(&mut self, Take(n_items): Take, ctx: &mut Context<Self>) -> u32 {
        self.n_items = self.n_items.saturating_sub(n_items);
        if self.n_items == 0 {
            ctx.stop();
        }
        self.n_items
    }
}

/// Sells one item, and returns how many are left.
struct Sell;

impl actix::Message for Sell {
    type Result = Result<u32, MailboxError>;
}

/// Works with a local or a remote stock.
struct Shop {
    stock: Recipient<Take>,
}

impl Actor for Shop {
    type Context = Context<Self>;
}

impl Handler<Sell> for Shop {
    type Result = ResponseFuture<Result<u32, MailboxError>>;

    fn handle(&mut self, _message: Sell, _ctx: &mut Context<Self>) -> Self::Result {
        Box::pin(self.stock.send(Take(1)))
    }
}

#[expect(clippy::print_stdout, reason = "an example prints its results")]
async fn run() -> Result<(), Box<dyn Error>> {
    let dir = env::temp_dir().join(format!("gantry-plain-actix-{}", process::id()));
    let path = ActorPath::new("/stock")?;

    let server = QuickNode::start(&dir, 1)?;
    let stock = Stock { n_items: 3 }.start();
    Publication::new(stock).on::<Take>().publish(&server.system, path.clone())?;
    let mut watch = server.system.watch(&path);

    let client = QuickNode::start(&dir, 2)?;
    client.add_peer(1, server.addr);
    let remote_stock = client.system.remote::<Take>(QuickNode::node_id(1), path);
    let shop = Shop { stock: remote_stock.recipient(TIMEOUT) }.start();
    for _ in 0..3 {
        println!("sold one, {} left", shop.send(Sell).await??);
    }
    println!("the stock's watcher hears: {:?}", watch.next().await);

    // A plain recipient only reports a failure. A checked one says whether it is safe to retry.
    println!("the shop hears: {:?}", shop.send(Sell).await?);
    let checked = remote_stock.checked_recipient(TIMEOUT);
    println!("a checked recipient hears: {:?}", checked.send(Checked(Take(1))).await?);

    for node in [client, server] {
        node.system.shutdown(TIMEOUT).await;
        node.system.platform().stop();
    }
    Ok(std::fs::remove_dir_all(dir)?)
}

fn main() -> Result<(), Box<dyn Error>> {
    actix::System::new().block_on(run())
}
