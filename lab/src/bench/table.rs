//! Plain tables: the first column flush left, the figures flush right.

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
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        for row in &self.rows {
            let mut line = String::new();
            for (column, cell) in row.iter().enumerate() {
                line += &match column {
                    0 => format!("{cell:<width$}", width = widths[0]),
                    _ => format!("  {cell:>width$}", width = widths[column]),
                };
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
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
