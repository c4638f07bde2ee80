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

/// A size as etcdctl prints it, such as `7.6 kB`.
pub(crate) fn bytes_for_people(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let (mut unit, mut size) = (0, 1_u64);
    while bytes / size >= 1000 {
        (unit, size) = (unit + 1, size * 1000);
    }
    let tenths = (bytes as f64 / size as f64 * 10.0 + 0.5).floor();
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][unit];
    let value = tenths / 10.0;
    if value < 10.0 { format!("{value:.1} {unit}") } else { format!("{value:.0} {unit}") }
}
