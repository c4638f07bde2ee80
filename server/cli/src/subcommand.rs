//! What `detcd restore` and its like have in common: how their words are read, flags as the server's, with one dash or two and
//! the value behind `=` or as the next word; and how they end.

use std::process::ExitCode;

/// Does what was asked for and says what came of it, or prints the usage where that is wanted. Ends with 1 where it failed and
/// with 2 where it could not be understood.
pub(crate) fn run<A>(
    command: &str,
    usage: &str,
    arguments: Result<Option<A>, String>,
    work: impl FnOnce(A) -> Result<String, String>,
) -> ExitCode {
    let (refusal, code) = match arguments {
        Ok(None) => {
            print!("{usage}");
            return ExitCode::SUCCESS;
        }
        Ok(Some(arguments)) => match work(arguments) {
            Ok(told) => {
                println!("{told}");
                return ExitCode::SUCCESS;
            }
            Err(refusal) => (refusal, ExitCode::FAILURE),
        },
        Err(refusal) => (refusal, ExitCode::from(2)),
    };
    eprintln!("{command}: {refusal}");
    code
}

/// The words behind a subcommand's name.
pub(crate) struct Words<I> {
    words: I,
    /// `detcd restore`, say.
    command: &'static str,
    flag: String,
    /// What stood behind its `=`.
    value: Option<String>,
}

/// One of these words.
pub(crate) enum Word {
    /// A flag, without dashes. Its value, if it has one, is asked for next.
    Flag(String),
    /// No flag.
    Plain(String),
}

impl<I: Iterator<Item = String>> Words<I> {
    pub(crate) fn new(command: &'static str, words: impl IntoIterator<IntoIter = I>) -> Words<I> {
        Words { words: words.into_iter(), command, flag: String::new(), value: None }
    }

    pub(crate) fn next(&mut self) -> Option<Word> {
        let word = self.words.next()?;
        let Some(flag) = word.strip_prefix('-').map(|flag| flag.trim_start_matches('-')) else {
            return Some(Word::Plain(word));
        };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        (self.flag, self.value) = (name.to_owned(), value.map(str::to_owned));
        Some(Word::Flag(self.flag.clone()))
    }

    /// Of the flag that was read last.
    pub(crate) fn value(&mut self) -> Result<String, String> {
        let value = self.value.take().or_else(|| self.words.next());
        value.ok_or_else(|| format!("--{} needs a value", self.flag))
    }

    /// Of the flag that was read last, where it needs none.
    pub(crate) fn is_on(&mut self) -> Result<bool, String> {
        match self.value.take().as_deref() {
            None | Some("true") => Ok(true),
            Some("false") => Ok(false),
            Some(other) => Err(format!("--{}: {other:?} is neither true nor false", self.flag)),
        }
    }

    /// What to say of the flag that was read last, where there is none of its name.
    pub(crate) fn unknown(&self) -> String {
        format!("--{} is not a flag of {} (see {} --help)", self.flag, self.command, self.command)
    }
}
