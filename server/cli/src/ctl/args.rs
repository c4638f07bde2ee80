//! A parser with the syntax and error texts of pflag, which etcdctl uses: flags in any position, `-wjson`, `-w json`, `-w=json`,
//! `--write-out=json`, and only positional arguments after `--`. Arguments are bytes, because keys need not be UTF-8.
//!
//! clap cannot replace it. It rejects a subcommand's flag before the subcommand (`--rev 1 get a`), drops the first value of
//! `--endpoints a get k --endpoints b`, cannot tell `watch a --` from `watch a`, and its errors lack the text that pflag quotes.

use super::flag::{Flag, Kind};
use super::go_format::quoted;
use super::go_parse;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) type Word = Vec<u8>;

/// What is said to a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Given {
    pub(super) flags: Vec<&'static Flag>,
    /// By the flag's name; of a list each that was given, of any other the last one.
    values: BTreeMap<&'static str, Vec<Word>>,
    /// What is no flag.
    pub(super) plain: Vec<Word>,
    /// How many of these stood before `--`, where there was one.
    pub(super) before_dashes: Option<usize>,
}

/// Why words are not taken.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    HelpWanted,
    Wrong(String),
}

fn wrong<T>(text: String) -> Result<T, Stop> {
    Err(Stop::Wrong(text))
}

/// Reads words by these flags.
pub(super) fn parse(words: Vec<Word>, flags: Vec<&'static Flag>) -> Result<Given, Stop> {
    let mut given = Given { flags, ..Given::default() };
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        match word.as_slice() {
            b"--" => {
                given.before_dashes = Some(given.plain.len());
                given.plain.extend(words.by_ref());
            }
            [b'-', b'-', name @ ..] => given.take_long(name, &mut words)?,
            [b'-', letters @ ..] if !letters.is_empty() => given.take_letters(letters, &mut words)?,
            _ => given.plain.push(word),
        }
    }
    Ok(given)
}

impl Given {
    fn take_long(&mut self, word: &[u8], words: &mut impl Iterator<Item = Word>) -> Result<(), Stop> {
        let text = String::from_utf8_lossy(word).into_owned();
        if text.starts_with(['-', '=']) {
            return wrong(format!("bad flag syntax: --{text}"));
        }
        let at = word.iter().position(|byte| *byte == b'=');
        let name = text.split('=').next().unwrap_or_default();
        let Some(flag) = self.flags.iter().copied().find(|flag| flag.name == name) else {
            return if name == "help" {
                Err(Stop::HelpWanted)
            } else {
                wrong(format!("unknown flag: --{name}"))
            };
        };
        let value = match at {
            Some(at) => word[at + 1..].to_vec(),
            None if flag.kind == Kind::Switch => b"true".to_vec(),
            None => match words.next() {
                Some(value) => value,
                None => return wrong(format!("flag needs an argument: --{name}")),
            },
        };
        self.set(flag, value).map_err(Stop::Wrong)
    }

    fn take_letters(&mut self, all: &[u8], words: &mut impl Iterator<Item = Word>) -> Result<(), Stop> {
        let mut letters = all;
        while let here @ [letter, rest @ ..] = letters {
            let shown = || format!("'{}' in -{}", char::from(*letter), String::from_utf8_lossy(here));
            let of_letter = |flag: &&Flag| flag.letter.is_some_and(|known| known == char::from(*letter));
            let Some(flag) = self.flags.iter().copied().find(of_letter) else {
                return if *letter == b'h' {
                    Err(Stop::HelpWanted)
                } else {
                    wrong(format!("unknown shorthand flag: {}", shown()))
                };
            };
            letters = &[];
            let value = match rest {
                [b'=', value @ ..] if !value.is_empty() => value.to_vec(),
                _ if flag.kind == Kind::Switch => {
                    letters = rest;
                    b"true".to_vec()
                }
                [] => match words.next() {
                    Some(value) => value,
                    None => return wrong(format!("flag needs an argument: {}", shown())),
                },
                value => value.to_vec(),
            };
            self.set(flag, value).map_err(Stop::Wrong)?;
        }
        Ok(())
    }

    /// Takes a value that the flag can have.
    pub(super) fn set(&mut self, flag: &'static Flag, value: Word) -> Result<(), String> {
        let refused = match flag.kind {
            Kind::Text | Kind::List => None,
            Kind::Switch => go_parse::truth(&value).err(),
            Kind::Number => go_parse::number(&value, 0).err(),
            Kind::Count => go_parse::count(&value, 0).err(),
            Kind::Duration => go_parse::duration(&value).err(),
        };
        if let Some(why) = refused {
            return Err(format!("invalid argument {} for \"{}\" flag: {why}", quoted(&value), flag.shown()));
        }
        let values = self.values.entry(flag.name).or_default();
        if flag.kind != Kind::List {
            values.clear();
        }
        values.push(value);
        Ok(())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// The value of a flag of this command, or its default.
    pub(super) fn bytes(&self, name: &str) -> Word {
        if let Some(value) = self.values.get(name).and_then(|values| values.last()) {
            return value.clone();
        }
        let flag = self.flags.iter().find(|flag| flag.name == name);
        flag.unwrap_or_else(|| panic!("--{name} is a flag of this command")).default.as_bytes().to_vec()
    }

    pub(super) fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(&self.bytes(name)).into_owned()
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        go_parse::truth(&self.bytes(name)).expect("it was looked at when it was set")
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        go_parse::number(&self.bytes(name), 0).expect("it was looked at when it was set")
    }

    pub(super) fn duration(&self, name: &str) -> Duration {
        go_parse::duration(&self.bytes(name)).expect("it was looked at when it was set")
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let given = self.values.get(name).cloned().unwrap_or_else(|| vec![self.bytes(name)]);
        let texts = given.iter().map(|value| String::from_utf8_lossy(value).into_owned());
        let parts = texts.flat_map(|text| text.split(',').map(str::to_owned).collect::<Vec<_>>());
        parts.map(|part| part.trim().to_owned()).filter(|part| !part.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static FLAGS: [Flag; 5] = [
        Flag::text("write-out", "simple", "").letter('w'),
        Flag::switch("interactive", "").letter('i'),
        Flag::number("limit", ""),
        Flag::new(Kind::List, "endpoints", "a:1", ""),
        Flag::new(Kind::Duration, "wait", "5s", ""),
    ];

    fn read(line: &str) -> Result<Given, Stop> {
        parse(line.split(' ').map(|word| word.as_bytes().to_vec()).collect(), FLAGS.iter().collect())
    }

    #[test]
    fn all_flag_value_syntaxes_are_parsed() {
        for line in [
            "-w json",
            "-wjson",
            "-w=json",
            "--write-out=json",
            "--write-out json",
            "-iwjson",
            "a -wx -w json b",
        ] {
            assert_eq!(read(line).unwrap().text("write-out"), "json", "{line}");
        }
        let given =
            read("a --limit -5 - --interactive=F --endpoints=b:1,c:1 --endpoints d:1 -- --limit x").unwrap();
        assert_eq!(given.plain, [&b"a"[..], b"-", b"--limit", b"x"]);
        assert_eq!((given.number("limit"), given.is_on("interactive")), (-5, false));
        assert_eq!(
            (given.before_dashes, given.list("endpoints")),
            (Some(2), vec!["b:1".into(), "c:1".into(), "d:1".into()])
        );
        assert_eq!(
            (given.duration("wait"), given.text("write-out")),
            (Duration::from_secs(5), "simple".into())
        );
    }

    #[test]
    fn flag_errors_match_etcdctl() {
        for (line, expected) in [
            ("--wrong=5", "unknown flag: --wrong"),
            ("--=5", "bad flag syntax: --=5"),
            ("---w", "bad flag syntax: ---w"),
            ("-xyz", "unknown shorthand flag: 'x' in -xyz"),
            ("-ix", "unknown shorthand flag: 'x' in -x"),
            ("-w", "flag needs an argument: 'w' in -w"),
            ("--limit", "flag needs an argument: --limit"),
            (
                "--limit x",
                "invalid argument \"x\" for \"--limit\" flag: strconv.ParseInt: parsing \"x\": invalid syntax",
            ),
            (
                "-i=x",
                "invalid argument \"x\" for \"-i, --interactive\" flag: strconv.ParseBool: parsing \"x\": invalid syntax",
            ),
        ] {
            assert_eq!(read(line).unwrap_err(), Stop::Wrong(expected.to_owned()), "{line}");
        }
        for line in ["--help", "-h", "--limit 1 -ih"] {
            assert_eq!(read(line).unwrap_err(), Stop::HelpWanted);
        }
    }
}
