//! `detcd-model TERMS ENTRIES` explores the model within these bounds.

use std::process::ExitCode;

fn main() -> ExitCode {
    let bounds = Vec::from_iter(std::env::args().skip(1).map(|argument| argument.parse::<u8>().ok()));
    let checked = match bounds[..] {
        [Some(terms @ 1..=7), Some(entries @ 1..=4)] => {
            detcd_model::check(terms, entries, |line| println!("{line}"))
        }
        _ => Err("usage: detcd-model TERMS ENTRIES, with 1 to 7 terms and 1 to 4 entries".to_owned()),
    };
    checked.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
