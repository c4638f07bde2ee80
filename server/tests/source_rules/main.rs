//! What the sources must keep to and no compiler or lint says: so that they run in a simulation, so that modules stand
//! in layers, and so that whoever follows a comment or a link to the docs finds the page and the section.

mod entropy;
mod invariants;
mod layers;
mod no_simulator_in_binary;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The files of the member that the simulator replaces.
const REAL: [&str; 3] = ["clock.rs", "disk/real.rs", "disk/real"];

/// The crates under server/ that are shipped.
const CRATES: [&str; 9] =
    ["archive", "cli", "codec", "embed", "flags", "frontend", "member", "net", "telemetry"];

/// Directories that hold nothing written by hand, or data.
const NOT_LOOKED_INTO: [&str; 5] = ["target", ".git", "corpus", "artifacts", "testscripts"];

/// The texts below a directory, by their paths from there.
fn texts(root: &Path, extensions: &[&str]) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).expect("a folder of sources") {
            let path = entry.expect("an entry of it").path();
            let is = |names: &[&str], part: Option<&std::ffi::OsStr>| {
                part.and_then(|part| part.to_str()).is_some_and(|part| names.contains(&part))
            };
            if path.is_dir() {
                if !is(&NOT_LOOKED_INTO, path.file_name()) {
                    dirs.push(path);
                }
            } else if is(extensions, path.extension()) {
                let text = std::fs::read_to_string(&path).expect("a source file");
                found.push((path.strip_prefix(root).expect("below the root").to_owned(), text));
            }
        }
    }
    found
}

fn sources_of(name: &str) -> Vec<(PathBuf, String)> {
    texts(&repository().join("server").join(name).join("src"), &["rs"])
}

fn sources() -> Vec<(PathBuf, String)> {
    CRATES.into_iter().flat_map(sources_of).collect()
}

/// The part that is compiled a second time, without its comments.
fn shared() -> Vec<(PathBuf, String)> {
    let is_shared = |path: &Path| REAL.iter().all(|real| !path.starts_with(real));
    let code = |text: String| {
        text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
    };
    sources_of("member")
        .into_iter()
        .filter(|(path, _)| is_shared(path))
        .map(|(path, text)| (path, code(text)))
        .collect()
}

#[test]
fn every_select_is_biased() {
    for (path, text) in sources() {
        for (at, _) in text.match_indices("select! {") {
            let body = text[at + "select! {".len()..].trim_start();
            assert!(
                body.starts_with("biased;"),
                "{}: a select! draws lots unless it is biased",
                path.display()
            );
        }
    }
}

#[test]
fn server_sources_have_no_madsim_cfg() {
    for (path, text) in sources() {
        assert!(
            !text.contains("cfg(madsim"),
            "{}: what is simulated comes in through a trait",
            path.display()
        );
    }
}

#[test]
fn shared_code_uses_no_nondeterministic_apis() {
    for (path, text) in shared() {
        for forbidden in [
            "Instant::now",
            "SystemTime",
            "std::thread",
            "HashMap",
            "HashSet",
            "tokio::time",
            "tokio::fs",
            "spawn_blocking",
        ] {
            assert!(!text.contains(forbidden), "{}: {forbidden} differs from run to run", path.display());
        }
    }
}

#[test]
fn files_are_created_and_renamed_durably() {
    // A member syncs through its `Disk`, and a log file may be lost.
    const EXEMPT: [&str; 3] = ["disk/durable.rs", "disk/real.rs", "logging/rotating_file.rs"];
    const CALLS: [&str; 9] = [
        "fs::rename",
        "renameat",
        "fs::write",
        "fs::copy",
        "File::create",
        ".create(true)",
        ".create_new(true)",
        ".persist(",
        ".persist_noclobber(",
    ];
    for (path, text) in sources() {
        if path.to_string_lossy().contains("test") || EXEMPT.iter().any(|exempt| path.ends_with(exempt)) {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for call in CALLS {
            assert!(!code.contains(call), "{}: use `disk::durable` instead of {call}", path.display());
        }
    }
}

/// Each `docs/PAGE.md`, and with it the section of `docs/PAGE.md#SECTION`.
fn cited(text: &str) -> Vec<(&str, Option<&str>)> {
    let is_of_a_citation = |c: char| c.is_ascii_alphanumeric() || "-_./#".contains(c);
    let words = text.match_indices("docs/").map(|(at, name)| {
        let rest = &text[at + name.len()..];
        &rest[..rest.find(|c| !is_of_a_citation(c)).unwrap_or(rest.len())]
    });
    let pages = words.filter_map(|word| {
        let (page, rest) = word.split_at(word.find(".md")? + ".md".len());
        Some((page, rest.strip_prefix('#').map(|section| section.trim_end_matches('.'))))
    });
    pages.collect()
}

/// A heading's anchor, as it is made where the pages are shown.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().chars();
    let kept = kept.filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// A page without its examples: a comment there is no heading, and brackets are no link.
fn prose(page: &str) -> String {
    let mut is_example = false;
    let lines = page.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_example ^= is_fence;
        !is_example && !is_fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The anchors of a page's headings.
fn sections(page: &str) -> BTreeSet<String> {
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// Where a page's links lead, but for those to other sites.
fn links(page: &str) -> Vec<String> {
    let prose = prose(page);
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target);
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("server/ is in the repository")
}

#[test]
fn cited_pages_and_sections_exist() {
    let root = repository();
    let mut looked_at = 0;
    for (path, text) in texts(root, &["rs", "md", "toml", "proto", "edits"]) {
        // This file makes citations up.
        if path.ends_with("source_rules/main.rs") {
            continue;
        }
        for (page, section) in cited(&text) {
            let found = std::fs::read_to_string(root.join("docs").join(page));
            let found = found.unwrap_or_else(|error| panic!("{}: docs/{page}: {error}", path.display()));
            if let Some(section) = section {
                let name = path.display();
                assert!(sections(&found).contains(section), "{name}: docs/{page} has no section {section}");
            }
            looked_at += 1;
        }
    }
    assert!(looked_at > 50, "only {looked_at} citations were found");
}

#[test]
fn markdown_links_resolve() {
    let root = repository();
    let mut looked_at = 0;
    for (path, text) in texts(root, &["md"]) {
        let name = path.display();
        for link in links(&text) {
            // The book is made of docs/ alone.
            assert!(
                !path.starts_with("docs") || !link.starts_with(".."),
                "{name}: {link} leads out of the book"
            );
            let (file, section) = link.split_once('#').unwrap_or((link.as_str(), ""));
            let page = root.join(&path);
            let page = if file.is_empty() { page } else { page.with_file_name(file) };
            assert!(page.exists(), "{name}: {link} leads nowhere");
            if !section.is_empty() {
                let found = std::fs::read_to_string(&page).expect("a page with sections");
                assert!(sections(&found).contains(section), "{name}: {link} has no such section");
            }
            looked_at += 1;
        }
    }
    assert!(looked_at > 50, "only {looked_at} links were found");
}

#[test]
fn every_page_is_in_the_book() {
    let docs = repository().join("docs");
    let summary = std::fs::read_to_string(docs.join("SUMMARY.md")).expect("the book's table of contents");
    let listed: BTreeSet<PathBuf> = links(&summary).into_iter().map(PathBuf::from).collect();
    let pages = texts(&docs, &["md"]).into_iter().map(|(path, _)| path);
    let pages: BTreeSet<PathBuf> = pages.filter(|path| !path.ends_with("SUMMARY.md")).collect();
    assert_eq!(listed, pages);
}

#[test]
fn links_and_headings_in_code_blocks_are_ignored() {
    let page = "# A `b`\n[c](d.md#e), ![f](g.svg), [h](https://i)\n```sh\n# j\n[k](l)\n```\n## m";
    assert_eq!(links(page), ["d.md#e", "g.svg"]);
    assert_eq!(sections(page), BTreeSet::from(["a-b".to_owned(), "m".to_owned()]));
}

#[test]
fn citations_and_anchors_are_parsed() {
    assert_eq!(
        cited("see docs/a.md, `../docs/b-c.md#d-e`, (docs/f.md#g). And docs/ alone, docs/images/h.png"),
        [("a.md", None), ("b-c.md", Some("d-e")), ("f.md", Some("g"))]
    );
    assert_eq!(anchor("## Terms of entries that are not there"), "terms-of-entries-that-are-not-there");
}
