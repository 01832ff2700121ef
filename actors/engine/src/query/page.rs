//! Pagination of query results.
//!
//! A table of any size is returned in pages. This bounds the memory and time that one request takes
//! and lets other requests run between the pages.

use gantry_model::errors::{Fault, FaultCode};
use gantry_model::query::{Cell, TableCursor};
use serde_json::Value;

/// The encoded size after which a page ends. A lower limit needs more round trips for a long list.
/// With a higher limit, the page and its last row would not fit into one frame.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum encoded size of one row.
const ROW_BYTES_MAX: usize = 6 * 1024 * 1024;

const _: () = assert!(PAGE_BYTES_MAX + ROW_BYTES_MAX < gantry_wire::FRAME_BYTES_MAX);

/// The number of values after which a page ends, including values nested in lists and objects. A
/// list of 20,000 instances with ten columns fits into one page. Half a million values take the
/// master a quarter of a second and about 40 MiB.
const PAGE_VALUES_MAX: usize = 500_000;

/// The maximum number of values in one row.
const ROW_VALUES_MAX: usize = 100_000;

// A cell takes three elements on the wire: a map, its key and its value.
const _: () = assert!(3 * (PAGE_VALUES_MAX + ROW_VALUES_MAX) < gantry_wire::ELEMENTS_MAX);

/// The number of empty lists and objects after which a page ends.
const PAGE_EMPTY_MAX: usize = 60_000;
/// The maximum number of empty lists and objects in one row.
const ROW_EMPTY_MAX: usize = 30_000;

const _: () = assert!(PAGE_EMPTY_MAX + ROW_EMPTY_MAX < gantry_wire::EMPTY_CONTAINERS_MAX);

/// The maximum number of rows per page when rows are requested by name. A name may be a prefix of
/// many names, so a lookup takes up to 0.1 ms. A lower limit needs more round trips for long lists.
pub const NAMED_ROWS_MAX: usize = 2_000;

/// The maximum encoding overhead of a string, a number or a key.
const VALUE_OVERHEAD_BYTES: usize = 5;

/// The encoding overhead of a cell.
const CELL_OVERHEAD_BYTES: usize = 8;

/// The size of a row or page, in each of the dimensions that are limited.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    bytes: usize,
    values: usize,
    empty: usize,
}

impl Size {
    fn add_cell(&mut self, cell: &Cell) {
        self.bytes += CELL_OVERHEAD_BYTES;
        match cell {
            Cell::Value(value) => self.add(value),
            Cell::Unknown | Cell::NoData | Cell::Unavailable | Cell::Offline => self.values += 1,
        }
    }

    fn add(&mut self, value: &Value) {
        self.values += 1;
        self.bytes += VALUE_OVERHEAD_BYTES;
        match value {
            Value::Null | Value::Bool(_) => {}
            Value::Number(_) => self.bytes += size_of::<u64>(),
            Value::String(text) => self.bytes += text.len(),
            Value::Array(items) => {
                self.empty += usize::from(items.is_empty());
                for item in items {
                    self.add(item);
                }
            }
            Value::Object(items) => {
                self.empty += usize::from(items.is_empty());
                for (key, value) in items {
                    self.values += 1;
                    self.bytes += VALUE_OVERHEAD_BYTES + key.len();
                    self.add(value);
                }
            }
        }
    }

    fn exceeds(self, max: Self) -> bool {
        self.bytes > max.bytes || self.values > max.values || self.empty > max.empty
    }
}

/// Tracks the size of the page that is being built.
#[derive(Debug, Default)]
pub(super) struct Page {
    size: Size,
    /// The number of values that were computed only to evaluate the filter.
    n_filter_values: usize,
}

impl Page {
    /// Whether the page has reached one of its limits.
    pub(super) fn is_full(&self) -> bool {
        let values = self.size.values + self.n_filter_values;
        let max = Size { bytes: PAGE_BYTES_MAX, values: PAGE_VALUES_MAX, empty: PAGE_EMPTY_MAX };
        Size { values, ..self.size }.exceeds(max)
    }

    /// Counts a cell that was computed for the filter, and returns it.
    pub(super) fn count_filter_cell(&mut self, cell: Cell) -> Cell {
        let mut size = Size::default();
        size.add_cell(&cell);
        self.n_filter_values += size.values;
        cell
    }

    /// Collects the cells of a row and adds their size to the page.
    ///
    /// # Errors
    /// `WrongInput` if the row alone exceeds the size limits.
    pub(super) fn add_row(
        &mut self,
        cells: impl Iterator<Item = Cell>,
    ) -> Result<Vec<Cell>, Fault> {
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

/// The result of looking up one row.
pub(super) enum Row<'a, T> {
    /// The object exists.
    Found(&'a T),
    /// The object does not exist. `key` is the value by which it was requested.
    Missing { key: Cell },
    /// The object is already in the result.
    Duplicate,
}

/// The requested rows, starting at the current page.
pub(super) struct Rows<'a, T> {
    /// Rows are looked up lazily, until the page is full.
    pub(super) iter: Box<dyn Iterator<Item = Result<Row<'a, T>, Fault>> + 'a>,
    pagination: Pagination<T>,
}

/// How the start of the next page is identified.
enum Pagination<T> {
    /// By index. `n_earlier` rows were on earlier pages.
    Numbered { n_earlier: usize, is_by_name: bool },
    /// By the key of the last row, which stays correct if objects are added or removed meanwhile.
    Sorted { key: fn(&T) -> String },
}

impl<'a, T> Rows<'a, T> {
    /// Looks up one row per name, including repeated names, as in Ganeti. `find` receives the index
    /// and the name.
    pub(super) fn by_name(
        names: &'a [String],
        from: Option<&TableCursor>,
        find: impl Fn((usize, &'a String)) -> Result<Row<'a, T>, Fault> + 'a,
    ) -> Self {
        let n_earlier = start_index(from);
        let iter = Box::new(names.iter().enumerate().skip(n_earlier).map(find));
        Self { iter, pagination: Pagination::Numbered { n_earlier, is_by_name: true } }
    }

    /// Returns one row per object, in the given order.
    pub(super) fn from_slice(objects: &'a [T], from: Option<&TableCursor>) -> Self {
        let n_earlier = start_index(from);
        let iter = Box::new(objects.iter().skip(n_earlier).map(|object| Ok(Row::Found(object))));
        Self { iter, pagination: Pagination::Numbered { n_earlier, is_by_name: false } }
    }

    /// Returns the objects that rank after `last`, sorted. Ranks must be unique. `key` identifies
    /// an object in the cursor of the next page.
    pub(super) fn sorted<K: Ord + 'a>(
        objects: impl Iterator<Item = &'a T>,
        last: Option<K>,
        rank: impl Fn(&'a T) -> K,
        key: fn(&T) -> String,
    ) -> Self {
        let ranked = objects.map(|object| (rank(object), object));
        let mut rest: Vec<_> =
            ranked.filter(|(rank, _)| last.as_ref().is_none_or(|last| rank > last)).collect();
        rest.sort_by(|(left, _), (right, _)| left.cmp(right));
        let iter = Box::new(rest.into_iter().map(|(_, object)| Ok(Row::Found(object))));
        Self { iter, pagination: Pagination::Sorted { key } }
    }

    /// Whether `n_seen` rows reach the limit for lookups by name.
    pub(super) fn is_at_name_limit(&self, n_seen: usize) -> bool {
        matches!(self.pagination, Pagination::Numbered { is_by_name: true, .. })
            && n_seen >= NAMED_ROWS_MAX
    }

    /// Returns the start of the next page, given that this page has `n_seen` rows and ends with
    /// `last`.
    pub(super) fn next_position(&self, n_seen: usize, last: Option<&T>) -> Option<TableCursor> {
        match &self.pagination {
            Pagination::Numbered { n_earlier, .. } => {
                u32::try_from(n_earlier + n_seen).ok().map(TableCursor::Number)
            }
            Pagination::Sorted { key } => last.map(|last| TableCursor::After(key(last))),
        }
    }
}

/// Returns the key of the previous page's last row, for sorted rows.
pub(super) fn last_key(from: Option<&TableCursor>) -> Option<&str> {
    match from {
        Some(TableCursor::After(last)) => Some(last),
        Some(TableCursor::Number(_)) | None => None,
    }
}

fn start_index(from: Option<&TableCursor>) -> usize {
    match from {
        Some(TableCursor::Number(number)) => *number as usize,
        Some(TableCursor::After(_)) | None => 0,
    }
}
