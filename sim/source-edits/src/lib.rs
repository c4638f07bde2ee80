//! Applies seeded bugs to copies of source files, so that the shipped sources contain neither the bugs nor their switches.
//!
//! All edits of `engine/src/wal.rs` are in `edits/engine/src/wal.rs.edits`. An edit is a diff hunk without line numbers:
//! `-` lines are removed, `+` lines are added, and lines that start with a space are context. The quoted lines must occur
//! exactly once in the file, or in the function that the edit names. Indentation is ignored. An edit that no longer
//! applies is an error that names the most similar line, so a seeded bug cannot silently disappear.
//!
//! ```text
//! bug early_acknowledgement                       its name
//! origin: etcd #14370                             fields, one per line
//! budget: 200
//! Acknowledges before the sync.                   a description
//! @@ fn work                                      edits, each within a function or (`@@`) anywhere in the file
//! -    wal.append(&batches).await?;
//! +    if !seeded::is_on("early_acknowledgement") {
//! +        wal.append(&batches).await?;
//! +    }
//!
//! also late_acknowledgement                       more edits of a bug that another file declares
//! @@
//! ..
//! ```

mod apply;
mod copy;
mod locate;
mod parse;

pub use apply::apply;
pub use copy::copy;

use parse::{Part, parse};
use std::collections::BTreeMap;
use std::path::Path;

/// Where the edits are, below the directory that is read.
pub const EDITS: &str = "edits";

/// A seeded bug: its description and its edits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name that switches it on.
    pub name: String,
    /// The lines `field: value`.
    pub fields: BTreeMap<String, String>,
    /// What it is, as one line.
    pub story: String,
    /// Its changes to the sources.
    pub edits: Vec<Edit>,
}

/// One place in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// Path from the root of the repository.
    pub file: String,
    /// Where the edit is written, for what is said of problems: the file and the line.
    pub written_at: String,
    /// The function in which the quotation is looked for; the whole file without one.
    pub function: Option<String>,
    /// In order.
    pub lines: Vec<Line>,
}

/// One line of an edit, without its first character.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// Is there and stays.
    Stays(String),
    /// Is there and goes.
    Goes(String),
    /// Comes.
    Comes(String),
}

impl Edit {
    /// Whether it brings a line with these words.
    fn brings(&self, words: &str) -> bool {
        self.lines.iter().any(|line| matches!(line, Line::Comes(text) if text.contains(words)))
    }
}

/// Everything that is edited, of all files below `dir`/edits: by file, and in a file in its order.
///
/// # Errors
/// A file that cannot be read, or whose text is none of ours.
pub fn read_all(dir: &Path) -> Result<Vec<Entry>, String> {
    let mut files = Vec::new();
    find(&dir.join(EDITS), "", &mut files)?;
    files.sort();
    let mut entries: Vec<Entry> = Vec::new();
    let mut more = Vec::new();
    for (source, text) in files {
        for part in parse(&source, &text)? {
            match part {
                Part::Entry(entry) => entries.push(entry),
                Part::Also { name, edits } => more.push((source.clone(), name, edits)),
            }
        }
    }
    for (source, name, edits) in more {
        let entry = entries.iter_mut().find(|entry| entry.name == name);
        let entry = entry
            .ok_or_else(|| format!("{EDITS}/{source}.edits: also {name}, but no file declares that bug"))?;
        entry.edits.extend(edits);
    }
    check(&entries)?;
    Ok(entries)
}

/// Names are unique, and every bug has a description and a switch in each edit.
fn check(entries: &[Entry]) -> Result<(), String> {
    for Entry { name, story, edits, .. } in entries {
        if entries.iter().filter(|other| other.name == *name).count() > 1 {
            return Err(format!("bug {name} is declared twice"));
        }
        if story.is_empty() {
            return Err(format!("bug {name}: no description"));
        }
        check_bug(name, edits)?;
    }
    Ok(())
}

fn check_bug(name: &str, edits: &[Edit]) -> Result<(), String> {
    let switch = format!("seeded::is_on(\"{name}\")");
    match edits.iter().find(|edit| !edit.brings(&switch)) {
        Some(edit) => {
            Err(format!("{}: bug {name}: no {switch}: the edit would always be active", edit.written_at))
        }
        None if edits.is_empty() => Err(format!("bug {name}: no edit")),
        None => Ok(()),
    }
}

/// The files of edits below `dir`, each with the path of its source.
fn find(dir: &Path, below: &str, files: &mut Vec<(String, String)>) -> Result<(), String> {
    let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    for entry in std::fs::read_dir(dir).map_err(|error| failed(dir, error))? {
        let path = entry.map_err(|error| failed(dir, error))?.path();
        let name = path.file_name().expect("an entry of a directory has a name").to_string_lossy();
        if path.is_dir() {
            find(&path, &format!("{below}{name}/"), files)?;
        } else if let Some(source) = name.strip_suffix(".edits") {
            let text = std::fs::read_to_string(&path).map_err(|error| failed(&path, error))?;
            files.push((format!("{below}{source}"), text));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str) -> Result<(), String> {
        let parts = parse("a/b.rs", text)?.into_iter();
        let entries: Vec<Entry> = parts
            .map(|part| match part {
                Part::Entry(entry) => entry,
                Part::Also { name, .. } => panic!("also {name}"),
            })
            .collect();
        check(&entries)
    }

    #[test]
    fn bug_without_own_switch_is_rejected() {
        let bug = |line: &str| checked(&format!("bug x\nA story.\n@@\n-two\n{line}\n"));
        assert_eq!(bug("+if crate::seeded::is_on(\"x\") {}"), Ok(()));
        let found = bug("+if crate::seeded::is_on(\"y\") {}").unwrap_err();
        assert!(found.contains("is_on(\"x\")") && found.contains("a/b.rs.edits:3"), "{found}");
        assert!(checked("bug x\nA story.\n").unwrap_err().contains("no edit"));
    }

    #[test]
    fn bug_requires_unique_name_and_description() {
        for (text, problem) in [
            (
                "bug a
@@
+x
",
                "no description",
            ),
            (
                "bug a
One.
bug a
Two.
",
                "twice",
            ),
        ] {
            let found = checked(text).unwrap_err();
            assert!(found.contains(problem), "{found}");
        }
    }
}
