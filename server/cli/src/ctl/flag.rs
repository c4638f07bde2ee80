//! Flag definitions, shared by parsing, help and completion.

/// What stands behind a flag, and how it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Alone it means true; a value stands behind `=`.
    Switch,
    Text,
    Number,
    /// A number that is not negative.
    Count,
    /// As Go writes it.
    Duration,
    /// Separated by commas; given again, more are added.
    List,
}

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    /// With one dash.
    pub(super) letter: Option<char>,
    pub(super) kind: Kind,
    pub(super) default: &'static str,
    pub(super) about: &'static str,
    /// What completion offers.
    pub(super) values: &'static [&'static str],
}

impl Flag {
    pub(super) const fn new(
        kind: Kind,
        name: &'static str,
        default: &'static str,
        about: &'static str,
    ) -> Flag {
        Flag { name, letter: None, kind, default, about, values: &[] }
    }

    /// One that is off unless it is given.
    pub(super) const fn switch(name: &'static str, about: &'static str) -> Flag {
        Flag::new(Kind::Switch, name, "false", about)
    }

    pub(super) const fn text(name: &'static str, default: &'static str, about: &'static str) -> Flag {
        Flag::new(Kind::Text, name, default, about)
    }

    pub(super) const fn number(name: &'static str, about: &'static str) -> Flag {
        Flag::new(Kind::Number, name, "0", about)
    }

    pub(super) const fn letter(mut self, letter: char) -> Flag {
        self.letter = Some(letter);
        self
    }

    pub(super) const fn one_of(mut self, values: &'static [&'static str]) -> Flag {
        self.values = values;
        self
    }

    /// As messages name it.
    pub(super) fn shown(&self) -> String {
        match self.letter {
            Some(letter) => format!("-{letter}, --{}", self.name),
            None => format!("--{}", self.name),
        }
    }
}
