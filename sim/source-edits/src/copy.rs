//! Copies a source tree and applies edits to the copy.

use super::{Edit, Entry, apply};
use std::fs;
use std::path::Path;

/// Copies the `.rs` files under `root`/`from` to `to` with their edits applied, and adds `appended` to the end of `lib.rs`.
/// Unchanged files are not written, so that cargo does not rebuild them.
///
/// # Errors
/// A file that cannot be read or written, an edit that does not fit, an edit of a file that is not there.
pub fn copy(root: &Path, from: &str, to: &Path, entries: &[Entry], appended: &str) -> Result<(), String> {
    let edits: Vec<(&str, &Edit)> = entries
        .iter()
        .flat_map(|entry| entry.edits.iter().map(|edit| (entry.name.as_str(), edit)))
        .filter(|(_, edit)| edit.file.starts_with(&format!("{from}/")))
        .collect();
    for (name, edit) in &edits {
        if !root.join(&edit.file).is_file() {
            return Err(format!("{}: {name}: there is no {}", edit.written_at, edit.file));
        }
    }
    let mut wrong = Vec::new();
    copy_dir(root, from, to, &edits, appended, &mut wrong)?;
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(wrong.join(
            "
",
        ))
    }
}

/// What does not fit is added to `wrong`, so that all of it is told at once.
fn copy_dir(
    root: &Path,
    dir: &str,
    to: &Path,
    edits: &[(&str, &Edit)],
    appended: &str,
    wrong: &mut Vec<String>,
) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{dir}: {error}");
    fs::create_dir_all(to).map_err(|error| format!("{}: {error}", to.display()))?;
    for entry in fs::read_dir(root.join(dir)).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name =
            path.file_name().expect("an entry of a directory has a name").to_string_lossy().into_owned();
        let file = format!("{dir}/{name}");
        if path.is_dir() {
            copy_dir(root, &file, &to.join(&name), edits, "", wrong)?;
        } else if name.ends_with(".rs") {
            let text = fs::read_to_string(&path).map_err(|error| format!("{file}: {error}"))?;
            match apply(&file, &text, edits) {
                Ok(text) if name == "lib.rs" => write(&to.join(&name), &(text + appended))?,
                Ok(text) => write(&to.join(&name), &text)?,
                Err(problem) => wrong.push(problem),
            }
        }
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    if fs::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(());
    }
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}
