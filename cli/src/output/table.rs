//! Prints tables as kubectl does: aligned columns, three spaces between them, and one header. While rows are added, the
//! columns only grow.

use ratatui::text::Span;

use crate::base::text::shown;

/// The number of spaces between two columns.
const GAP: usize = 3;
/// The width below which holders are never shortened.
const MIN_HOLDER_WIDTH: usize = 20;

/// The colour of a cell on a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paint {
    Plain,
    Green,
    Red,
    Dim,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell(pub(crate) String, pub(crate) Paint);

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self(text.into(), Paint::Plain)
    }
}

/// A table that can be printed in several parts.
#[derive(Debug)]
pub(crate) struct Table {
    headers: Vec<&'static str>,
    widths: Vec<usize>,
    headed: bool,
    color: bool,
    /// The number of columns of the screen, if long holders are to be shortened for it.
    screen: Option<usize>,
}

impl Table {
    pub(crate) fn new(headers: &[&'static str], color: bool) -> Self {
        Self {
            headers: headers.to_vec(),
            widths: headers.iter().map(|header| header.len()).collect(),
            headed: false,
            color,
            screen: None,
        }
    }

    /// Widens the columns to the usual width of their values, because later rows cannot move the earlier ones.
    pub(crate) fn streaming(mut self) -> Self {
        for (width, header) in self.widths.iter_mut().zip(&self.headers) {
            *width = (*width).max(match *header {
                "TOKEN" | "REVISION" => 16,
                "NAME" | "HOLDER" | "PREVIOUS-HOLDER" => 15,
                "TIME" | "SINCE" => 20,
                "EVENT" => 8,
                "STATE" => 7,
                _ => 0,
            });
        }
        self
    }

    /// Lets the table shorten long holders in the middle, so that its rows fit on a screen with this many columns.
    pub(crate) fn fitting(self, screen: Option<usize>) -> Self {
        Self { screen, ..self }
    }

    fn shorten_holders(&mut self, rows: &mut [Vec<Cell>]) {
        let holder = self.headers.iter().position(|header| *header == "HOLDER");
        let (Some(screen), Some(at)) = (self.screen, holder) else { return };
        let others = self.widths.iter().sum::<usize>() - self.widths[at] + GAP * (self.widths.len() - 1);
        let width = self.widths[at].min(screen.saturating_sub(others).max(MIN_HOLDER_WIDTH));
        self.widths[at] = width;
        for Cell(text, _) in rows.iter_mut().map(|row| &mut row[at]).filter(|cell| columns(&cell.0) > width) {
            let mut kept: Vec<char> = text.chars().collect();
            while columns(text) > width {
                kept.remove(kept.len() / 2);
                let (begin, end) = kept.split_at(kept.len().div_ceil(2));
                *text = begin.iter().chain(&['…']).chain(end).collect();
            }
        }
    }

    /// Widens a column for a value that later rows will have.
    pub(crate) fn widen(&mut self, header: &str, value: &str) {
        if let Some(at) = self.headers.iter().position(|other| *other == header) {
            self.widths[at] = self.widths[at].max(columns(value));
        }
    }

    /// Returns the text of these rows. The first call begins with the header.
    pub(crate) fn print(&mut self, rows: &[Vec<Cell>]) -> String {
        // Escapes line breaks and control characters in the cells.
        let mut rows: Vec<Vec<Cell>> = rows
            .iter()
            .map(|row| row.iter().map(|Cell(text, paint)| Cell(shown(text).into_owned(), *paint)).collect())
            .collect();
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(columns(&cell.0));
            }
        }
        self.shorten_holders(&mut rows);
        let mut out = String::new();
        if !self.headed {
            self.headed = true;
            let headers: Vec<Cell> = self.headers.iter().map(|&header| header.into()).collect();
            self.line(&headers, &mut out);
        }
        for row in &rows {
            self.line(row, &mut out);
        }
        out
    }

    fn line(&self, row: &[Cell], out: &mut String) {
        for (i, (Cell(text, paint), width)) in row.iter().zip(&self.widths).enumerate() {
            let code = match paint {
                Paint::Plain => "",
                Paint::Green => "32",
                Paint::Red => "31",
                Paint::Dim => "2",
            };
            if self.color && !code.is_empty() {
                out.extend(["\x1b[", code, "m", text, "\x1b[0m"]);
            } else {
                out.push_str(text);
            }
            if i + 1 < row.len() {
                out.extend(std::iter::repeat_n(' ', width - columns(text) + GAP));
            }
        }
        out.push('\n');
    }
}

/// Returns the number of columns that a text takes on a terminal. Those of East Asia take two for a character.
fn columns(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { Span::raw(text).width() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_later_rows_have_no_header() {
        let mut table = Table::new(&["NAME", "STATE", "AGE"], false);
        let first = table.print(&[
            vec!["a-long-name".into(), Cell("HELD".into(), Paint::Green), "3h".into()],
            vec!["b".into(), "FREE".into(), "5d".into()],
        ]);
        assert_eq!(first, "NAME          STATE   AGE\na-long-name   HELD    3h\nb             FREE    5d\n");
        assert_eq!(table.print(&[vec!["c".into(), "EXPIRED".into(), "1s".into()]]), "c             EXPIRED   1s\n");
    }

    #[test]
    fn colour_does_not_move_columns() {
        let mut table = Table::new(&["STATE", "AGE"], true);
        assert_eq!(
            table.print(&[vec![Cell("HELD".into(), Paint::Green), "1s".into()]]),
            "STATE   AGE\n\x1b[32mHELD\x1b[0m    1s\n"
        );
    }

    #[test]
    fn wide_characters_and_accents_do_not_move_columns() {
        let rows = ["東京", "e\u{301}", "a"].map(|name| vec![name.into(), "1s".into()]);
        let text = Table::new(&["NAME", "AGE"], false).print(&rows);
        assert_eq!(text, "NAME   AGE\n東京   1s\ne\u{301}      1s\na      1s\n");
    }

    #[test]
    fn long_holder_is_shortened_only_for_a_screen_that_is_too_narrow() {
        let rows = [vec!["abcdefghijklmnopqrstuvwxyz0123456789".into(), "1s".into()]];
        let row = |screen| Table::new(&["HOLDER", "AGE"], false).fitting(screen).print(&rows);
        assert_eq!(row(Some(27)), "HOLDER                  AGE\nabcdefghij…0123456789   1s\n");
        assert_eq!(row(Some(42)), row(None));
    }
}
