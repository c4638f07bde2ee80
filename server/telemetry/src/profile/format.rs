//! Encodes profiles for `go tool pprof`: the protobuf messages that a CPU profile needs, compressed with gzip.
//! Strings, functions and locations are stored in tables and referenced by number.

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, SystemTime};

/// What ran, and how often it was seen.
#[derive(Debug)]
pub(super) struct Stack {
    pub(super) thread: String,
    /// The innermost first; each with what the compiler put into it, the innermost first, too.
    pub(super) frames: Vec<Vec<Line>>,
    pub(super) samples: i64,
}

/// A place in the sources.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) function: String,
    pub(super) file: String,
    /// 0 where the program does not say.
    pub(super) number: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    texts: Vec<String>,
    #[prost(int64, tag = "9")]
    began_ns: i64,
    #[prost(int64, tag = "10")]
    took_ns: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    values: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    labels: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    text: i64,
}

/// The program. What it says it has is not looked for in files of the reader's machine.
#[derive(Clone, Copy, PartialEq, Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "5")]
    file: i64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
    #[prost(bool, tag = "8")]
    has_files: bool,
    #[prost(bool, tag = "9")]
    has_lines: bool,
    #[prost(bool, tag = "10")]
    has_inlined: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping: u64,
    #[prost(message, repeated, tag = "4")]
    lines: Vec<LocationLine>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct LocationLine {
    #[prost(uint64, tag = "1")]
    function: u64,
    #[prost(int64, tag = "2")]
    number: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "4")]
    file: i64,
}

/// Things by their numbers, which count from `first`.
struct Table<T> {
    first: u64,
    numbers: BTreeMap<T, u64>,
}

impl<T: Ord> Table<T> {
    fn new(first: u64) -> Table<T> {
        Table { first, numbers: BTreeMap::new() }
    }

    fn number(&mut self, thing: T) -> u64 {
        let next = self.first + self.numbers.len() as u64;
        *self.numbers.entry(thing).or_insert(next)
    }

    fn in_order(self) -> Vec<(u64, T)> {
        let mut things: Vec<(u64, T)> =
            self.numbers.into_iter().map(|(thing, number)| (number, thing)).collect();
        things.sort_by_key(|(number, _)| *number);
        things
    }
}

/// A profile of these stacks, of which so many were noted in a second of the processor's time.
pub(super) fn encode(
    stacks: impl Iterator<Item = Stack>,
    began: SystemTime,
    took: Duration,
    samples_a_second: u32,
) -> Vec<u8> {
    let mut texts = Table::new(0);
    let mut text = |text: &str| texts.number(text.to_owned()).cast_signed();
    // The first is empty, and stands for none.
    text("");
    let [count, time] = [("samples", "count"), ("cpu", "nanoseconds")]
        .map(|(kind, unit)| ValueType { kind: text(kind), unit: text(unit) });
    let (program, thread) = (text("detcd"), text("thread"));
    let (mut functions, mut locations) = (Table::new(1), Table::new(1));
    // Alike stacks are one sample.
    let mut samples: BTreeMap<(i64, Vec<u64>), i64> = BTreeMap::new();
    for stack in stacks {
        let mut located = |frame: &Vec<Line>| {
            let lines = frame
                .iter()
                .map(|line| (functions.number((text(&line.function), text(&line.file))), line.number));
            locations.number(lines.collect::<Vec<_>>())
        };
        let frames = stack.frames.iter().map(&mut located).collect();
        *samples.entry((text(&stack.thread), frames)).or_default() += stack.samples;
    }
    let period = 1_000_000_000 / i64::from(samples_a_second);
    let ns = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    let sample = |((name, locations), samples): ((i64, Vec<u64>), i64)| Sample {
        locations,
        values: vec![samples, samples * period],
        labels: vec![Label { key: thread, text: name }],
    };
    let location = |(id, lines): (u64, Vec<(u64, i64)>)| Location {
        id,
        mapping: 1,
        lines: lines.into_iter().map(|(function, number)| LocationLine { function, number }).collect(),
    };
    let profile = Profile {
        sample_types: vec![count, time],
        samples: samples.into_iter().map(sample).collect(),
        mappings: vec![Mapping {
            id: 1,
            file: program,
            has_functions: true,
            has_files: true,
            has_lines: true,
            has_inlined: true,
        }],
        locations: locations.in_order().into_iter().map(location).collect(),
        functions: functions
            .in_order()
            .into_iter()
            .map(|(id, (name, file))| Function { id, name, file })
            .collect(),
        texts: texts.in_order().into_iter().map(|(_, text)| text).collect(),
        began_ns: ns(began.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()),
        took_ns: ns(took),
        period_type: Some(time),
        period,
    };
    let mut zipped = GzEncoder::new(Vec::new(), Compression::default());
    let written = zipped.write_all(&profile.encode_to_vec()).and_then(|()| zipped.finish());
    written.expect("a Vec takes everything")
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use std::io::Read;

    fn stack(thread: &str, functions: &[&[&str]]) -> Stack {
        let line =
            |function: &&str| Line { function: (*function).to_owned(), file: "a.rs".to_owned(), number: 7 };
        let frames = functions.iter().map(|frame| frame.iter().map(line).collect()).collect();
        Stack { thread: thread.to_owned(), frames, samples: 2 }
    }

    #[test]
    fn identical_stacks_merge_into_one_sample() {
        let stacks = [
            stack("main", &[&["inlined", "inner"], &["outer"]]),
            stack("other", &[&["outer"]]),
            stack("main", &[&["inlined", "inner"], &["outer"]]),
        ];
        let zipped = encode(stacks.into_iter(), SystemTime::UNIX_EPOCH, Duration::from_secs(1), 100);
        let mut bytes = Vec::new();
        GzDecoder::new(&zipped[..]).read_to_end(&mut bytes).unwrap();
        let profile = Profile::decode(&bytes[..]).unwrap();
        let text = |number: i64| profile.texts[usize::try_from(number).unwrap()].as_str();
        let names = |id: &u64| {
            let location = profile.locations.iter().find(|location| location.id == *id).unwrap();
            let lines = location.lines.iter().map(|line| {
                text(profile.functions.iter().find(|function| function.id == line.function).unwrap().name)
            });
            lines.collect::<Vec<_>>().join(" in ")
        };
        let told: Vec<String> = profile
            .samples
            .iter()
            .map(|sample| {
                let stack: Vec<String> = sample.locations.iter().map(names).collect();
                format!("{} {}: {:?}", text(sample.labels[0].text), stack.join(" < "), sample.values)
            })
            .collect();
        assert_eq!(told, ["main inlined in inner < outer: [4, 40000000]", "other outer: [2, 20000000]"]);
        assert_eq!((text(0), profile.period, profile.took_ns), ("", 10_000_000, 1_000_000_000));
    }
}
