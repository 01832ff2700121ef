//! `gantry debug actors --watch`: a live view on a terminal, or a repeated tree without one.

use std::time::Duration;

use futures_util::FutureExt as _;
use gantry_client::{Client, ClientError};
use gantry_framework::context::Context;
use gantry_framework::error::{CommandError, CommandErrorKind, Failure};
use gantry_framework::listing::rows::format_rows;
use gantry_framework::options::{ListArgs, UnitsArgs};
use gantry_framework::output::time::format_time;
use gantry_framework::target_nodes::failure_reason;
use gantry_framework::terminal::ScreenSize;
use gantry_model::messages::{ActorTree, QueryActorTree};
use gantry_model::names::{NodeName, join_names};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::lines::{
    COLUMNS, DEFAULT_FIELDS, arrange_by_urgency, count_omitted, remove_control_chars, shorten_names,
};
use super::print_tree;

/// The shortest time between updates. Each one asks every node, and nobody can read faster.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The size of a terminal that does not know its own, like a serial line.
const DEFAULT_SIZE: ScreenSize = ScreenSize { columns: 80, rows: 24 };

/// Switches to the alternate screen and hides the cursor (xterm).
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l";

/// Shows the cursor and restores the former contents of the screen.
const LEAVE_SCREEN: &str = "\x1b[?25h\x1b[?1049l";

/// Moves the cursor to the top left corner (ECMA-48, CUP).
const HOME: &str = "\x1b[H";

/// Clears the rest of the line and starts the next one, in raw mode.
const NEXT_LINE: &str = "\x1b[K\r\n";

/// Clears everything after the cursor (ECMA-48, ED).
const CLEAR_REST: &str = "\x1b[J";

/// The keys that end the view. In raw mode, Ctrl-C and Ctrl-D arrive as bytes.
const QUIT_KEYS: [u8; 4] = [b'q', b'Q', 0x03, 0x04];

/// The default fields that stay on a narrow screen, at the expense of the names before them.
const ESSENTIAL_FIELDS: [&str; 4] = ["state", "mailbox", "restarts", "in_progress"];

/// What is shown, and how often.
struct Watch<'a> {
    client: Client,
    query: &'a QueryActorTree,
    interval: Duration,
    list: &'a ListArgs,
}

/// Shows the actors until the user ends the command. Only the first query has to succeed, because
/// the view is most useful while daemons come and go.
pub(super) async fn run(
    ctx: &mut Context<'_>,
    query: &QueryActorTree,
    interval: Duration,
    list: &ListArgs,
) -> Result<(), CommandError> {
    let mut interrupt = std::mem::replace(&mut ctx.io.interrupt, std::future::pending().boxed());
    let client = ctx.client().await?;
    let tree = tokio::select! {
        biased;
        answer = client.query_actor_tree(query) => answer?,
        () = &mut interrupt => return Ok(()),
    };
    let watch = Watch { client, query, interval: interval.max(INTERVAL_MIN), list };
    if !(ctx.io.stdin_is_terminal && ctx.io.stdout_is_terminal) {
        return tokio::select! {
            biased;
            result = watch.print_repeatedly(ctx, tree) => result,
            () = &mut interrupt => Ok(()),
        };
    }
    let raw_mode = ctx.io.terminal.enter_raw_mode().map_err(|source| {
        let action = "switch the terminal to raw mode";
        CommandError::new(CommandErrorKind::Failed, Failure::Stream { action, source })
    })?;
    let keyboard = std::mem::replace(&mut ctx.io.stdin, Box::new(tokio::io::empty()));
    ctx.print(ENTER_SCREEN)?;
    let result = tokio::select! {
        biased;
        result = watch.draw_repeatedly(ctx, tree) => result,
        () = wait_for_quit_key(keyboard) => Ok(()),
        () = &mut interrupt => Ok(()),
    };
    let left = ctx.print(LEAVE_SCREEN);
    drop(raw_mode);
    result.and(left)
}

/// Also returns if the terminal is closed.
async fn wait_for_quit_key(mut keyboard: impl AsyncRead + Unpin) {
    while let Ok(key) = keyboard.read_u8().await {
        if QUIT_KEYS.contains(&key) {
            return;
        }
    }
}

impl Watch<'_> {
    /// Waits for the next update.
    async fn fetch_next(&self) -> Result<ActorTree, ClientError> {
        tokio::time::sleep(self.interval).await;
        self.client.query_actor_tree(self.query).await
    }

    async fn print_repeatedly(
        &self,
        ctx: &mut Context<'_>,
        first: ActorTree,
    ) -> Result<(), CommandError> {
        print_tree(ctx, &first, self.list)?;
        loop {
            match self.fetch_next().await {
                Ok(tree) => {
                    ctx.print_line("")?;
                    print_tree(ctx, &tree, self.list)?;
                }
                Err(error) => ctx.warn(&format_warning(&error))?,
            }
        }
    }

    async fn draw_repeatedly(
        &self,
        ctx: &mut Context<'_>,
        first: ActorTree,
    ) -> Result<(), CommandError> {
        let mut lines = self.format_screen(ctx, &first);
        loop {
            let size = ctx.io.terminal.screen_size().unwrap_or(DEFAULT_SIZE);
            ctx.print(&fit_to_screen(&lines, size))?;
            lines = match self.fetch_next().await {
                Ok(tree) => self.format_screen(ctx, &tree),
                Err(error) => vec![format_warning(&error)],
            };
        }
    }

    /// Returns a summary, a line about missing nodes, and the table.
    fn format_screen(&self, ctx: &Context<'_>, tree: &ActorTree) -> Vec<String> {
        let mut actors = arrange_by_urgency(tree);
        let n_actors =
            count_omitted(tree).into_values().fold(actors.len() as u64, u64::saturating_add);
        let time = format_time((ctx.io.now)(), &(ctx.io.time_zone)());
        let n_nodes = tree.nodes.len();
        let summary = format!("{time}  nodes: {n_nodes}  actors: {n_actors}  (press q to quit)");
        let missing = match &tree.local_only {
            Some(reason) => format!("Only this node is shown: {reason}"),
            None if tree.unreachable.is_empty() => String::new(),
            None => {
                format!("Not shown: {}", join_names(tree.unreachable.keys().map(NodeName::as_str)))
            }
        };
        // Lines below the screen must not widen the columns.
        let size = ctx.io.terminal.screen_size().unwrap_or(DEFAULT_SIZE);
        actors.truncate(usize::from(size.rows));
        let style = self.list.style(UnitsArgs::default(), ctx);
        if self.list.output.is_none() {
            let essential = ESSENTIAL_FIELDS.map(str::to_owned).to_vec();
            let table = format_rows(COLUMNS, essential, &actors, &style);
            let used = table.iter().map(|line| line.chars().count()).max().unwrap_or(0);
            // A space follows each of the two names.
            shorten_names(&mut actors, usable_width(size).saturating_sub(used + 2));
        }
        let fields = self.list.fields(&DEFAULT_FIELDS);
        let mut lines = vec![summary, missing];
        lines.extend(format_rows(COLUMNS, fields, &actors, &style));
        lines
    }
}

fn format_warning(error: &ClientError) -> String {
    format!("Warning: no update: {}", failure_reason(error))
}

/// The last column stays empty, because some terminals wrap as soon as it is written.
fn usable_width(size: ScreenSize) -> usize {
    usize::from(size.columns.saturating_sub(1))
}

/// Returns the text that replaces the screen with as much of `lines` as fits.
fn fit_to_screen(lines: &[String], size: ScreenSize) -> String {
    let width = usable_width(size);
    let mut visible: Vec<String> = Vec::new();
    for line in lines.iter().take(usize::from(size.rows)) {
        visible.push(remove_control_chars(line).chars().take(width).collect());
    }
    format!("{HOME}{}{CLEAR_REST}", visible.join(NEXT_LINE))
}
