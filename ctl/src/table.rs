//! Tables and sizes for people.

use comfy_table::{ContentArrangement, Table};
use redoubt_admin::terminal::printable;

/// The width of a terminal, as far as output counts on one.
pub const COLUMNS: u16 = 100;

/// Lays out rows under their headings, in columns without lines.
pub fn table(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    laid_out(headings, rows).trim_fmt()
}

/// Like [`table`], but long cells go on in further lines, so that the table fits a terminal.
pub fn narrow_table(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    laid_out(headings, rows)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(COLUMNS)
        .trim_fmt()
}

fn laid_out(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(headings);
    table.add_rows(rows.into_iter().map(|row| row.iter().map(printable).collect::<Vec<_>>()));
    table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table
}

/// A number of bytes, such as `1.50 MiB`.
pub fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_members_text_cannot_start_a_line_or_colour_the_terminal() {
        let text = super::table(&["NAME", "N"], [vec!["a\n\x1b[31m".into(), "1".into()]]);
        assert_eq!(text, "NAME           N\na\\n\\u{1b}[31m  1");
    }
}
