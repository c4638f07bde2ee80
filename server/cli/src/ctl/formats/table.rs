//! `-w table`: etcdctl's boxed tables, with centered headers and right-aligned values.

use super::Answer;
use super::rows::of_members;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, LineStyle, Table, TableStyle};

const STYLE: TableStyle = UTF8_FULL_CONDENSED
    .with_solid_inner_borders()
    .row_separator(LineStyle::none())
    .header_separator(LineStyle::new('├', '─', '┼', '┤'));

/// Members and files have it, and nothing else.
pub(super) fn rendered(answer: &Answer) -> Option<Vec<u8>> {
    match answer {
        Answer::Members(members) => Some(boxed(&of_members(members)).into_bytes()),
        Answer::Rows(rows) => Some(boxed(&rows.texts()).into_bytes()),
        _ => None,
    }
}

pub(in crate::ctl) fn boxed<C: AsRef<str>>((columns, rows): &(Vec<C>, Vec<Vec<String>>)) -> String {
    let mut table = Table::new();
    table.load_style(if rows.is_empty() { STYLE.header_separator(LineStyle::none()) } else { STYLE });
    table.add_rows(rows).set_header(columns.iter().map(AsRef::as_ref));
    // When centering, etcdctl puts an odd space on the right, as `format!` does. comfy-table puts it on the left.
    let widths = table.column_max_content_widths().into_iter().map(usize::from);
    table.set_header(
        columns.iter().zip(widths).map(|(name, width)| format!("{:^width$}", name.as_ref().to_uppercase())),
    );
    table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    format!("{table}\n")
}
