//! Configuration warnings that do not prevent a start.

use std::fmt;

/// Something to tell the operator that stops nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// All settings are those of this file; these flags and variables were given too and are ignored.
    OnlyTheFile { path: String, ignored: Vec<String> },
    /// Something of the file is ignored.
    PassedOver(PassedOver),
    /// An `ETCD_*` variable that is no flag's.
    UnknownVariable(String),
    /// A flag that etcd ignores too.
    NoLongerSupported(String),
    /// A flag whose name or effect goes away, in etcd's words.
    Deprecated(String),
    /// A flag or a gate that changes nothing here, and why.
    MeansNothing { name: String, why: &'static str },
    /// Watches would be told of their progress too often.
    ProgressIntervalRaised,
    /// Members are to be called from an address that is advertised, and none is.
    NoLocalAddress,
    /// Certificates of a side, of which no URL uses TLS.
    UnusedCertificate(&'static str),
}

/// What of a file was passed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PassedOver {
    /// A key of etcd's that is none, with the one that was meant.
    Unknown { place: String, key: String, meant: Option<String> },
    /// More of them.
    More(usize),
    /// The first of two values of a key.
    Repeated { place: String, key: String },
    /// What comes after the first document.
    Documents { path: String },
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Notice::OnlyTheFile { path, ignored } = self
            && ignored.is_empty()
        {
            return write!(f, "all settings are read from {path}");
        }
        f.write_str("warning: ")?;
        match self {
            Notice::OnlyTheFile { path, ignored } => {
                write!(f, "{path} takes precedence; ignoring {}", ignored.join(", "))
            }
            Notice::PassedOver(PassedOver::Unknown { place, key, meant: Some(meant) }) => {
                write!(f, "{place}: unknown key {key} is ignored (did you mean {meant}?)")
            }
            Notice::PassedOver(PassedOver::Unknown { place, key, meant: None }) => {
                write!(f, "{place}: unknown key {key} is ignored")
            }
            Notice::PassedOver(PassedOver::More(count)) => write!(f, "{count} more unknown keys are ignored"),
            Notice::PassedOver(PassedOver::Repeated { place, key }) => {
                write!(f, "{place}: duplicate key {key}; only its last value is used")
            }
            Notice::PassedOver(PassedOver::Documents { path }) => {
                write!(f, "{path}: YAML documents after the first are ignored")
            }
            Notice::UnknownVariable(name) => write!(f, "unrecognized environment variable {name}"),
            Notice::NoLongerSupported(name) => write!(f, "--{name} is no longer supported and is ignored"),
            Notice::Deprecated(text) => f.write_str(text),
            Notice::MeansNothing { name, why } => write!(f, "{name} is ignored: {why}"),
            Notice::UnusedCertificate(side) => {
                write!(f, "the {side} certificate and key are unused: no {side} listen URL uses TLS")
            }
            Notice::ProgressIntervalRaised => {
                f.write_str("--watch-progress-notify-interval is raised to its minimum of 100ms")
            }
            Notice::NoLocalAddress => f.write_str(
                "SetMemberLocalAddr: --initial-advertise-peer-urls has no usable IP address; the system \
                 chooses the source address for peer connections",
            ),
        }
    }
}
