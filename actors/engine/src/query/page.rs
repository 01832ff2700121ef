//! How much one answer holds, and where the next one goes on.
//!
//! A table of any size is answered in parts. So the memory and the time that one question takes do
//! not depend on what is asked, and others have their turn between the parts.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::query::{Cell, TablePlace};
use serde_json::Value;

/// Encoded bytes after which an answer ends. Lower makes more round trips of a long list; with more
/// it would not fit a frame together with its last row.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The same of one row alone.
const ROW_BYTES_MAX: usize = 6 * 1024 * 1024;

const _: () = assert!(PAGE_BYTES_MAX + ROW_BYTES_MAX < gantry_wire::FRAME_BYTES_MAX);

/// Values after which an answer ends, those in lists and structures counted. A list of 20,000
/// instances with ten columns is one answer. Half a million take the master a quarter of a second
/// and some 40 MiB.
const PAGE_VALUES_MAX: usize = 500_000;

/// The same of one row alone.
const ROW_VALUES_MAX: usize = 100_000;

// A cell is a structure with a key and a value.
const _: () = assert!(3 * (PAGE_VALUES_MAX + ROW_VALUES_MAX) < gantry_wire::ELEMENTS_MAX);

/// Empty lists and structures after which an answer ends, and that one row may have.
const PAGE_EMPTY_MAX: usize = 60_000;
const ROW_EMPTY_MAX: usize = 30_000;

const _: () = assert!(PAGE_EMPTY_MAX + ROW_EMPTY_MAX < gantry_wire::EMPTY_CONTAINERS_MAX);

/// Most rows of one answer that are asked for by name. A name may be the beginning of many, which
/// takes up to a tenth of a millisecond to find out; lower makes more round trips of long lists.
pub const NAMED_ROWS_MAX: usize = 2_000;

/// What a text, a number or a key takes in the encoding beside its own bytes, at most.
const MARK_BYTES: usize = 5;

/// What a cell has around its value.
const CELL_BYTES: usize = 8;

/// The size of something in an answer.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: usize,
    values: usize,
    empty: usize,
}

impl Size {
    fn add_cell(&mut self, cell: &Cell) {
        self.bytes += CELL_BYTES;
        match cell {
            Cell::Value(value) => self.add(value),
            Cell::Unknown | Cell::NoData | Cell::Unavailable | Cell::Offline => self.values += 1,
        }
    }

    fn add(&mut self, value: &Value) {
        self.values += 1;
        self.bytes += MARK_BYTES;
        match value {
            Value::Null | Value::Bool(_) => {}
            Value::Number(_) => self.bytes += size_of::<u64>(),
            Value::String(text) => self.bytes += text.len(),
            Value::Array(items) => {
                self.empty += usize::from(items.is_empty());
                items.iter().for_each(|item| self.add(item));
            }
            Value::Object(items) => {
                self.empty += usize::from(items.is_empty());
                for (key, value) in items {
                    self.values += 1;
                    self.bytes += MARK_BYTES + key.len();
                    self.add(value);
                }
            }
        }
    }

    fn exceeds(self, max: Self) -> bool {
        self.bytes > max.bytes || self.values > max.values || self.empty > max.empty
    }
}

/// What has gone into one answer.
#[derive(Debug, Default)]
pub(super) struct Page {
    size: Size,
    /// Values that only a filter has looked at.
    n_looked_at: usize,
}

impl Page {
    /// Whether the answer ends here.
    pub(super) fn is_full(&self) -> bool {
        let values = self.size.values + self.n_looked_at;
        let max = Size { bytes: PAGE_BYTES_MAX, values: PAGE_VALUES_MAX, empty: PAGE_EMPTY_MAX };
        Size { values, ..self.size }.exceeds(max)
    }

    /// Counts a value that a filter looks at.
    pub(super) fn looked_at(&mut self, cell: Cell) -> Cell {
        let mut size = Size::default();
        size.add_cell(&cell);
        self.n_looked_at += size.values;
        cell
    }

    /// Takes a row.
    ///
    /// # Errors
    /// When no answer can hold it.
    pub(super) fn row(&mut self, cells: impl Iterator<Item = Cell>) -> Result<Vec<Cell>, Fault> {
        let max = Size { bytes: ROW_BYTES_MAX, values: ROW_VALUES_MAX, empty: ROW_EMPTY_MAX };
        let mut size = Size::default();
        let mut row = Vec::with_capacity(cells.size_hint().0);
        for cell in cells {
            size.add_cell(&cell);
            if size.exceeds(max) {
                let text = "a single row exceeds the size limit of an answer: ask for fewer fields";
                return Err(Fault::new(FaultCode::WrongInput, text));
            }
            row.push(cell);
        }
        self.size.bytes += size.bytes;
        self.size.values += size.values + 1;
        self.size.empty += size.empty;
        Ok(row)
    }
}

/// What a row is about.
pub(super) enum Row<'a, T> {
    /// An object.
    There(&'a T),
    /// None, but it was asked for by this.
    Missing { key: Cell },
    /// One that is in the list already.
    Again,
}

/// The rows that are asked for, from where the answer begins.
pub(super) struct Rows<'a, T> {
    /// They are looked for one after the other, as long as there is room.
    pub(super) found: Box<dyn Iterator<Item = Result<Row<'a, T>, Fault>> + 'a>,
    order: Order<T>,
}

/// How it is said where the next answer begins.
enum Order<T> {
    /// By number; so many were in earlier answers.
    Numbered { n_earlier: usize, is_by_name: bool },
    /// After the last row, whatever comes and goes meanwhile.
    Sorted { key: fn(&T) -> String },
}

impl<'a, T> Rows<'a, T> {
    /// Those with these names, as often as they are named, as in Ganeti. `find` gets the number of
    /// each, too.
    pub(super) fn named(
        names: &'a [String],
        from: Option<&TablePlace>,
        find: impl Fn((usize, &'a String)) -> Result<Row<'a, T>, Fault> + 'a,
    ) -> Self {
        let n_earlier = number(from);
        let found = Box::new(names.iter().enumerate().skip(n_earlier).map(find));
        Self { found, order: Order::Numbered { n_earlier, is_by_name: true } }
    }

    /// All of these.
    pub(super) fn listed(all: &'a [T], from: Option<&TablePlace>) -> Self {
        let n_earlier = number(from);
        let found = Box::new(all.iter().skip(n_earlier).map(|object| Ok(Row::There(object))));
        Self { found, order: Order::Numbered { n_earlier, is_by_name: false } }
    }

    /// Those of these that rank after `last`; no two have the same rank. `key` names one.
    pub(super) fn sorted<K: Ord + 'a>(
        all: impl Iterator<Item = &'a T>,
        last: Option<K>,
        rank: impl Fn(&'a T) -> K,
        key: fn(&T) -> String,
    ) -> Self {
        let ranked = all.map(|object| (rank(object), object));
        let mut rest: Vec<_> =
            ranked.filter(|(rank, _)| last.as_ref().is_none_or(|last| rank > last)).collect();
        rest.sort_by(|(a, _), (b, _)| a.cmp(b));
        let found = Box::new(rest.into_iter().map(|(_, object)| Ok(Row::There(object))));
        Self { found, order: Order::Sorted { key } }
    }

    /// Whether so many are enough for one answer.
    pub(super) fn are_enough(&self, n_seen: usize) -> bool {
        matches!(self.order, Order::Numbered { is_by_name: true, .. }) && n_seen >= NAMED_ROWS_MAX
    }

    /// Where the next answer begins when this one has `n_seen`, of which `last` is the last.
    pub(super) fn place(&self, n_seen: usize, last: Option<&T>) -> Option<TablePlace> {
        match &self.order {
            Order::Numbered { n_earlier, .. } => {
                u32::try_from(n_earlier + n_seen).ok().map(TablePlace::Number)
            }
            Order::Sorted { key } => last.map(|last| TablePlace::After(key(last))),
        }
    }
}

/// The last row of earlier answers, where rows are sorted.
pub(super) fn last_of(from: Option<&TablePlace>) -> Option<&str> {
    match from {
        Some(TablePlace::After(last)) => Some(last),
        Some(TablePlace::Number(_)) | None => None,
    }
}

fn number(from: Option<&TablePlace>) -> usize {
    match from {
        Some(TablePlace::Number(number)) => *number as usize,
        Some(TablePlace::After(_)) | None => 0,
    }
}
