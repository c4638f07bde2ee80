//! Log outputs: stderr, stdout, the systemd journal and files.

use super::journal::Journal;
use super::rotating_file::{RotatingFile, append_to};
use detcd_flags::{LogOutput, LogSettings};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;
use tracing::Metadata;

enum Output {
    Stderr,
    Stdout,
    Journal(Journal),
    File(File),
    Rotating(RotatingFile),
}

/// All of them. A line is written whole to each before the next line is.
pub(super) struct Outputs(Vec<Output>);

impl Outputs {
    /// Opens the files; one that is not there is made. `journal` is where the system's journal listens.
    pub(super) fn open(settings: &LogSettings, journal: &Path) -> io::Result<Outputs> {
        let open = |output: &LogOutput| match output {
            LogOutput::Stderr => Ok(Output::Stderr),
            LogOutput::Stdout => Ok(Output::Stdout),
            LogOutput::Journal => Journal::open(journal).map(Output::Journal).map_err(|error| {
                let path = journal.display();
                io::Error::new(error.kind(), format!("--log-outputs: can't find journal: {path}: {error}"))
            }),
            LogOutput::File(path) => {
                let opened = match &settings.rotation {
                    Some(rotation) => {
                        RotatingFile::open(path.clone(), rotation.clone()).map(Output::Rotating)
                    }
                    None => append_to(path).map(Output::File),
                };
                opened.map_err(|error| {
                    io::Error::new(error.kind(), format!("--log-outputs: open {}: {error}", path.display()))
                })
            }
        };
        settings.outputs.iter().map(open).collect::<io::Result<Vec<Output>>>().map(Outputs)
    }

    /// There is nowhere to report a log that cannot be written. What the journal does not take goes to standard error, as
    /// with etcd.
    pub(super) fn write(&mut self, metadata: &Metadata<'_>, line: &[u8], now: SystemTime) {
        for output in &mut self.0 {
            _ = match output {
                Output::Stderr => io::stderr().lock().write_all(line),
                Output::Stdout => {
                    let mut stdout = io::stdout().lock();
                    stdout.write_all(line).and_then(|()| stdout.flush())
                }
                Output::Journal(journal) => {
                    journal.write(metadata, line).or_else(|_| io::stderr().lock().write_all(line))
                }
                Output::File(file) => file.write_all(line),
                Output::Rotating(file) => file.write(line, now),
            };
        }
    }
}
