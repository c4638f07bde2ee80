//! The style of the summary's tables: no borders, and two spaces between columns.

use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

/// One line per row, without trailing spaces. Columns beyond `alignments` are aligned left.
pub(crate) fn render(mut table: Table, alignments: &[CellAlignment], indent: &str) -> String {
    table.load_style(NOTHING);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        column.set_cell_alignment(alignments.get(index).copied().unwrap_or(CellAlignment::Left));
    }
    table.lines().fold(String::new(), |text, line| text + indent + line.trim_end() + "\n")
}
