//! Tables for the terminal and for Markdown: the first column flush left, the figures flush right.

use comfy_table::CellAlignment;
use comfy_table::presets::NOTHING;

/// A table under construction.
#[derive(Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these column headings.
    pub fn new(head: &[&str]) -> Table {
        Table { rows: vec![head.iter().map(ToString::to_string).collect()] }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// The rows below the headings.
    pub fn body(&self) -> &[Vec<String>] {
        &self.rows[1..]
    }

    /// The table in Markdown.
    pub fn markdown(&self) -> String {
        let line = |row: &Vec<String>| {
            format!("| {} |\n", Vec::from_iter(row.iter().map(|cell| markdown_text(cell))).join(" | "))
        };
        let mut lines = Vec::from_iter(self.rows.iter().map(line));
        lines.insert(1, format!("|---|{}\n", "--:|".repeat(self.rows[0].len().saturating_sub(1))));
        lines.concat()
    }
}

/// Puts text on one line and escapes what Markdown would take for markup.
pub fn markdown_text(text: &str) -> String {
    let escaped = |sign: char| "\\`*_[]<|&".contains(sign).then_some('\\').into_iter().chain([sign]);
    text.trim().replace(char::is_control, " ").chars().flat_map(escaped).collect()
}

impl std::fmt::Display for Table {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut table = comfy_table::Table::new();
        table.load_style(NOTHING).add_rows(&self.rows);
        for (index, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2));
            if index > 0 {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        writeln!(out, "{}", table.trim_fmt())
    }
}

/// Formats a number that may be absent.
pub fn figure(value: Option<f64>, digits: usize) -> String {
    value.map_or("-".into(), |value| format!("{value:.digits$}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(&["name", "n"]);
        table.row(vec!["a".into(), "100".into()]);
        table.row(vec!["longer".into(), figure(None, 1)]);
        assert_eq!(table.to_string(), "name      n\na       100\nlonger    -\n");
    }
}
