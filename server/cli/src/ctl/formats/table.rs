//! A box with a line around each cell: names of columns in the middle, values at the right.

use super::Answer;
use super::rows::{Texts, of_members};

/// Members and files have it, and nothing else.
pub(super) fn rendered(answer: &Answer) -> Option<Vec<u8>> {
    match answer {
        Answer::Members(members) => Some(boxed(&of_members(members)).into_bytes()),
        Answer::Rows(rows) => Some(boxed(&rows.texts()).into_bytes()),
        _ => None,
    }
}

pub(super) fn boxed((columns, rows): &Texts) -> String {
    let names: Vec<String> = columns.iter().map(|name| name.to_uppercase()).collect();
    let length = |text: &String| text.chars().count();
    let width =
        |at: usize| rows.iter().map(|row| length(&row[at])).max().unwrap_or(0).max(length(&names[at]));
    let widths: Vec<usize> = (0..names.len()).map(width).collect();
    let edge = |left: &str, between: &str, right: &str| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(between))
    };
    let row = |cells: Vec<String>| format!("│ {} │\n", cells.join(" │ "));
    let in_the_middle = names.iter().zip(&widths).map(|(name, width)| format!("{name:^width$}"));
    let mut text = edge("┌", "┬", "┐") + &row(in_the_middle.collect());
    if !rows.is_empty() {
        text += &edge("├", "┼", "┤");
    }
    for cells in rows {
        text += &row(cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}")).collect());
    }
    text + &edge("└", "┴", "┘")
}
