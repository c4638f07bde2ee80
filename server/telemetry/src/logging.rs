//! Writes logs in the format of etcd's zap logger, because tools parse it: one line per event, as JSON or as
//! columns.

mod file_times;
mod journal;
mod line;
mod outputs;
mod rotating_file;
mod writer;

use detcd_flags::{LogFormat, LogLevel, LogSettings};
use line::Line;
use outputs::Outputs;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use tokio::signal::unix::{SignalKind, signal};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::{Registry, reload};
use writer::Writer;

/// Of this process, once it logs.
static WRITER: OnceLock<Arc<Writer<Entry>>> = OnceLock::new();

/// A line on its way.
struct Entry {
    metadata: &'static Metadata<'static>,
    line: String,
    at: SystemTime,
}

struct ZapLines {
    format: LogFormat,
    writer: Arc<Writer<Entry>>,
}

/// The least level that is logged.
#[derive(Debug)]
pub struct LeastLevel {
    /// `--log-level`.
    usual: LevelFilter,
    current: reload::Handle<LevelFilter, Registry>,
}

impl LeastLevel {
    /// With each SIGUSR1 to debug, or back to what the flag says; for as long as it is polled.
    pub async fn follow_signals(self) -> io::Result<()> {
        let mut asked = signal(SignalKind::user_defined1())?;
        let mut is_usual = true;
        while asked.recv().await.is_some() {
            is_usual = !is_usual;
            let level = if is_usual { self.usual } else { LevelFilter::DEBUG };
            self.current.reload(level).expect("the log is there as long as the process");
            tracing::warn!(now = %level, "log level changed by SIGUSR1");
        }
        Ok(())
    }
}

/// Logs from here on, for the whole process. Call once. An error names the output that cannot be had.
pub fn start(settings: &LogSettings) -> io::Result<LeastLevel> {
    let level = match settings.level {
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
    };
    let writer = writer(Outputs::open(settings, Path::new(journal::SOCKET))?)?;
    let lines = ZapLines { format: settings.format, writer: Arc::clone(WRITER.get_or_init(|| writer)) };
    let (filter, current) = reload::Layer::new(level);
    let subscriber = tracing_subscriber::registry().with(lines.with_filter(filter));
    tracing::subscriber::set_global_default(subscriber).expect("logging starts once");
    Ok(LeastLevel { usual: level, current })
}

/// Returns when all is written that was logged: called last before the process ends.
pub fn finish() {
    if let Some(writer) = WRITER.get() {
        writer.flush();
    }
}

fn writer(mut outputs: Outputs) -> io::Result<Arc<Writer<Entry>>> {
    let write = move |Entry { metadata, line, at }: Entry| outputs.write(metadata, line.as_bytes(), at);
    let writer = Writer::start(write, |lines| {
        tracing::warn!(lines, "dropped log lines because the log output is too slow");
    });
    writer.map(Arc::new)
}

impl<S: Subscriber> Layer<S> for ZapLines {
    /// Below a warning only our own events count: at debug, most lines would be those of HTTP/2.
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN && !metadata.target().starts_with("detcd") {
            return;
        }
        let now = SystemTime::now();
        let mut line = Line::new(metadata, self.format, now);
        event.record(&mut line);
        self.writer.write(Entry { metadata, line: line.finish(), at: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_flags::LogOutput;
    use std::os::unix::net::UnixDatagram;

    fn settings(format: LogFormat) -> LogSettings {
        LogSettings { level: LogLevel::Info, format, outputs: vec![LogOutput::Journal], rotation: None }
    }

    /// What whoever listens for the journal is sent of a warning.
    fn entry(format: LogFormat) -> String {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("socket");
        let journal = UnixDatagram::bind(&path).expect("a socket");
        let outputs = Outputs::open(&settings(format), &path).expect("somebody listens");
        let writer = writer(outputs).expect("a thread");
        let subscriber = tracing_subscriber::registry().with(ZapLines { format, writer });
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(answer = 42, "two\nlines");
        });
        let mut sent = [0; 1024];
        let length = journal.recv(&mut sent).expect("an entry is there");
        String::from_utf8_lossy(&sent[..length]).into_owned()
    }

    #[test]
    fn journal_entry_has_message_and_metadata_fields() {
        for (format, begins, ends) in [
            (LogFormat::Json, "{\"level\":\"warn\",\"ts\":", ",\"msg\":\"two\\nlines\",\"answer\":42}"),
            (LogFormat::Console, "", "\ttwo lines\t{\"answer\": 42}"),
        ] {
            let entry = entry(format);
            let fields: Vec<(&str, &str)> = entry.lines().filter_map(|line| line.split_once('=')).collect();
            let [priority, package, (identifier, program), (message, line)] = fields[..] else {
                panic!("{entry}")
            };
            assert_eq!((priority, package), (("PRIORITY", "4"), ("PACKAGE", "telemetry")));
            assert!(identifier == "SYSLOG_IDENTIFIER" && program.starts_with("detcd"), "{entry}");
            assert!(message == "MESSAGE" && line.starts_with(begins) && line.ends_with(ends), "{entry}");
        }
    }

    #[test]
    fn missing_journal_socket_fails_startup() {
        let dir = tempfile::tempdir().expect("a directory");
        let refused = Outputs::open(&settings(LogFormat::Json), &dir.path().join("socket")).err();
        let text = refused.expect("nobody listens").to_string();
        assert!(text.starts_with("--log-outputs: can't find journal: "), "{text}");
    }
}
