//! Plain-text tables in Ganeti's format.

use super::plain::format_heading;

/// The header and alignment of a table column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub title: String,
    /// Whether the header and the values are right-aligned.
    pub align_right: bool,
}

impl Column {
    /// A left-aligned column.
    #[must_use]
    pub fn left(title: impl Into<String>) -> Self {
        Self { title: title.into(), align_right: false }
    }

    /// A right-aligned column.
    #[must_use]
    pub fn right(title: impl Into<String>) -> Self {
        Self { title: title.into(), align_right: true }
    }
}

/// Formats a table, with `separator` between the values or else in aligned columns. The last column
/// is padded only if it is right-aligned.
#[must_use]
pub fn format_table<T: AsRef<str>>(
    columns: &[Column],
    rows: &[Vec<T>],
    headers: bool,
    separator: Option<&str>,
) -> Vec<String> {
    format_with_gap(columns, rows, headers, separator, " ")
}

/// Formats a table in `gantry`'s dialect. Its cells can have spaces, so two stand between columns.
#[must_use]
pub fn format_plain_table<T: AsRef<str>>(
    columns: &[Column],
    rows: &[Vec<T>],
    headers: bool,
    separator: Option<&str>,
) -> Vec<String> {
    let with_heading = |column: &Column| Column { title: format_heading(&column.title), ..*column };
    let columns: Vec<Column> = columns.iter().map(with_heading).collect();
    format_with_gap(&columns, rows, headers, separator, "  ")
}

fn format_with_gap<T: AsRef<str>>(
    columns: &[Column],
    rows: &[Vec<T>],
    headers: bool,
    separator: Option<&str>,
    gap: &str,
) -> Vec<String> {
    let titles: Vec<&str> = columns.iter().map(|column| column.title.as_str()).collect();
    let titles = headers.then_some(titles.as_slice());
    let mut widths = vec![0; columns.len()];
    if separator.is_none() {
        if let Some(titles) = titles {
            widen(&mut widths, titles);
        }
        for row in rows {
            widen(&mut widths, row);
        }
    }
    if let (Some(width), Some(column)) = (widths.last_mut(), columns.last())
        && !column.align_right
    {
        *width = 0;
    }
    let layout = Layout { columns, widths, separator: separator.unwrap_or(gap) };
    let header = titles.map(|titles| layout.format_line(titles));
    header.into_iter().chain(rows.iter().map(|row| layout.format_line(row))).collect()
}

fn widen(widths: &mut [usize], row: &[impl AsRef<str>]) {
    for (width, value) in widths.iter_mut().zip(row) {
        *width = (*width).max(value.as_ref().chars().count());
    }
}

struct Layout<'a> {
    columns: &'a [Column],
    /// The width of each column in characters; 0 for a column that is not padded.
    widths: Vec<usize>,
    separator: &'a str,
}

impl Layout<'_> {
    fn format_line(&self, row: &[impl AsRef<str>]) -> String {
        let mut line = String::with_capacity(self.widths.iter().sum::<usize>() + 4 * row.len());
        let cells = row.iter().map(AsRef::as_ref).zip(self.columns).zip(&self.widths);
        for (index, ((value, column), width)) in cells.enumerate() {
            if index > 0 {
                line.push_str(self.separator);
            }
            // Pad by hand, because `{:width$}` panics for a width above 65,535.
            let padding = std::iter::repeat_n(' ', width.saturating_sub(value.chars().count()));
            if column.align_right {
                line.extend(padding);
                line.push_str(value);
            } else {
                line.push_str(value);
                line.extend(padding);
            }
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rows(rows: &[&[&str]]) -> Vec<Vec<String>> {
        rows.iter().map(|row| row.iter().map(|&cell| cell.to_owned()).collect()).collect()
    }

    #[test]
    fn a_value_may_be_longer_than_formatting_can_pad() {
        let columns = [Column::right("Name"), Column::left("Type")];
        let long = "x".repeat(70_000);
        let lines = format_table(&columns, &rows(&[&[&long, "y"]]), true, None);
        assert_eq!(lines.iter().map(String::len).collect::<Vec<_>>(), [70_005, 70_002]);
    }

    // covers: C206
    #[test]
    fn columns_are_aligned_and_the_last_is_not_padded() {
        let columns = [Column::right("ID"), Column::left("Status"), Column::left("Summary")];
        let rows = rows(&[&["1", "success", "A"], &["10", "error", "LONGER"]]);
        assert_eq!(
            format_table(&columns, &rows, true, None),
            ["ID Status  Summary", " 1 success A", "10 error   LONGER"]
        );
    }

    // covers: C206
    #[test]
    fn a_right_aligned_last_column_is_padded() {
        let columns = [Column::left("Name"), Column::right("SerialNo")];
        let rows = rows(&[&["a", "3"]]);
        assert_eq!(format_table(&columns, &rows, true, None), ["Name SerialNo", "a           3"]);
    }

    // covers: C206
    #[test]
    fn with_a_separator_nothing_is_padded() {
        let columns = [Column::left("Name"), Column::right("Memory")];
        let rows = rows(&[&["inst1", "128"], &["i", "-"]]);
        assert_eq!(format_table(&columns, &rows, false, Some(":")), ["inst1:128", "i:-"]);
        assert_eq!(format_table(&columns, &rows, true, Some("|"))[0], "Name|Memory");
    }

    #[test]
    fn without_headers_only_values_determine_the_width() {
        let columns = [Column::left("A long title"), Column::left("B")];
        assert_eq!(format_table(&columns, &rows(&[&["x", "y"]]), false, None), ["x y"]);
    }

    proptest! {
        #[test]
        fn all_lines_are_equally_long_up_to_the_last_column(
            values in proptest::collection::vec(("[a-zé ]{0,12}", "[0-9]{0,9}"), 0..8),
        ) {
            let columns = [Column::left("First"), Column::right("Second"), Column::left("")];
            let rows: Vec<Vec<String>> = values
                .into_iter()
                .map(|(first, second)| vec![first, second, String::new()])
                .collect();
            let lines = format_table(&columns, &rows, true, None);
            prop_assert_eq!(lines.len(), rows.len() + 1);
            let width = lines[0].chars().count();
            prop_assert!(lines.iter().all(|line| line.chars().count() == width));
        }
    }
}
