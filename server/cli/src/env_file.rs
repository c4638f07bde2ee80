//! Reads the settings of a service.

use std::collections::BTreeMap;

pub(crate) type Variables = BTreeMap<String, String>;

/// Reads the `ETCD_*` variables of a systemd `EnvironmentFile`. Syntax on which systemd and a shell disagree is an error,
/// because a guess could select another member's directory.
pub(crate) fn assignments(text: &str) -> Result<Variables, String> {
    let lines =
        text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    let (joined, mut variables) = (Vec::from_iter(lines).join("\n").replace("\\\n", ""), Variables::new());
    for (name, value) in
        joined.lines().filter_map(|line| line.split_once('=')).filter(|(name, _)| name.contains("ETCD_"))
    {
        let (name, value) = (name.trim(), value.trim());
        let inside = |quote| {
            value.strip_prefix(quote)?.strip_suffix(quote).filter(|inner: &&str| !inner.contains(quote))
        };
        let is_plain = |value: &&str| !value.contains(['\\', '$', '`']);
        let bare = Some(value).filter(|value| !value.starts_with(['"', '\'']) && !value.contains(" #"));
        let value = inside('\'').or(inside('"').or(bare).filter(is_plain)).filter(|_| !name.contains(' '));
        let value = value.ok_or_else(|| {
            format!("cannot interpret {name:?}; write NAME='VALUE', or source the file and omit --env-file")
        })?;
        variables.insert(name.to_owned(), value.to_owned());
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_parsed_like_systemd_or_rejected() {
        for (text, expected) in [
            ("\u{feff}ETCD_A=x=y\r\n# ETCD_A=z\n;ETCD_A=z\nPATH=$PATH", Some("x=y")),
            ("ETCD_A=old\n  ETCD_A = \"a b\" ", Some("a b")),
            ("ETCD_A=a,\\\nb", Some("a,b")),
            ("ETCD_A='{\"$a\"}'", Some("{\"$a\"}")),
            ("export ETCD_A=a", None),
            ("ETCD_A=$HOME", None),
            ("ETCD_A=a # b", None),
            ("ETCD_A=\"a", None),
        ] {
            assert_eq!(
                assignments(text).ok().as_ref().map(|found| found["ETCD_A"].as_str()),
                expected,
                "{text}"
            );
        }
    }
}
