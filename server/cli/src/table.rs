//! Tables for the output of detcd's own commands.

use comfy_table::Table;
use comfy_table::presets::NOTHING;

/// Left-aligned columns under uppercase headings, without borders or a final newline.
pub(crate) fn plain(columns: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(columns.iter().map(|name| name.to_uppercase())).add_rows(rows);
    table.column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table.trim_fmt()
}
