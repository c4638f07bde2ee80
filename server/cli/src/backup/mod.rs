//! `detcd backup`: the commands, storage and cluster client around the `detcd-archive` library.

mod arguments;
mod host;
mod inspect;
mod metrics;
mod source;
mod storage;

pub(crate) use arguments::{Source, parse_time, source_flags};
pub(crate) use storage::Location;

use crate::remote::cluster::Endpoints;
use crate::remote::error::SOURCE;
use crate::signals::asked_to_stop;
use crate::subcommand;
use arguments::{Archiving, Inspection};
use detcd_archive::{Archive, Clock, Identities, Scratch, Storage, Succession, Target, time};
use detcd_member::disk::durable::{self, Existing};
use host::{Host, TempFiles, UnnamedFiles};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tempfile::NamedTempFile;

/// For the last cut, after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Its file has no name, so no decrypted data outlives the process.
pub(crate) type Rebuilt = detcd_archive::Rebuilt<File>;

/// Runs `detcd backup` with the arguments after its name.
pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    match arguments.next_if(|word| ["list", "verify", "export", "keygen"].contains(&word.as_str())).as_deref()
    {
        Some("list") => subcommand::run(arguments::list(), arguments, arguments::inspection, list),
        Some("verify") => subcommand::run(arguments::verify(), arguments, arguments::inspection, verify),
        Some("export") => subcommand::run(arguments::export(), arguments, arguments::export_to, export),
        Some(_) => subcommand::run(arguments::keygen(), arguments, arguments::file, keygen),
        None => subcommand::run(arguments::archive(), arguments, arguments::archiving, |settings| {
            block_on(archive(settings))
        }),
    }
}

fn assemble(
    location: &Location,
    storage: Arc<dyn Storage>,
    identities: Identities,
    host: Arc<Host>,
) -> Archive {
    Archive {
        location: location.text.clone(),
        storage,
        identities,
        clock: Arc::clone(&host) as _,
        reporter: host,
    }
}

/// Opens the generation that has the target.
async fn open(location: &Location, identity_file: Option<&Path>, target: Target) -> Result<Archive, String> {
    let identities = identity_file.map(|path| {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        text.and_then(|text| Identities::parse(&text))
            .map_err(|cause| format!("cannot use --identity {}: {cause}", path.display()))
    });
    let root = assemble(
        location,
        location.open()?,
        identities.transpose()?.unwrap_or_default(),
        Arc::new(Host::new()),
    );
    root.generation_for(target, location.fingerprint).await.map_err(|error| error.to_string())
}

/// Archives until a signal or a fatal error.
async fn archive(
    Archiving { location, cluster, mut settings, metrics_address }: Archiving,
) -> Result<String, String> {
    let (endpoints, host) = (Endpoints::new(SOURCE, cluster)?, Arc::new(Host::new()));
    settings.endpoints = endpoints.urls().iter().map(ToString::to_string).collect();
    let archive = assemble(
        &location,
        location.open_for_writing(&*host).await?,
        Identities::default(),
        Arc::clone(&host),
    );
    let archiver = Arc::new_cyclic(|archiver| {
        let interval_ms = settings.interval_ms.try_into().unwrap_or(u32::MAX);
        let progress =
            source::Progress { archiver: archiver.clone(), clock: Arc::clone(&host) as _, interval_ms };
        Succession::new(archive, Arc::new(source::ClusterSource { endpoints, progress }), settings)
    });
    if let Some(address) = metrics_address {
        metrics::listen(address, Arc::clone(&archiver), host as Arc<dyn Clock>).await?;
    }
    let stopped = async {
        asked_to_stop().await.map_err(|error| format!("cannot handle signals: {error}"))?;
        archiver.stop();
        tokio::time::sleep(STOP_TIMEOUT).await;
        Ok::<(), String>(())
    };
    tokio::select! {
        biased;
        ended = stopped => ended?,
        ended = archiver.run() => ended.map_err(|error| error.to_string())?,
    }
    Ok(match archiver.status().restorable {
        Some((revision, _)) => format!("stopped; the archive reaches revision {revision}"),
        None => "stopped before a backup was complete".to_owned(),
    })
}

fn list(Inspection { location, is_json, .. }: Inspection) -> Result<String, String> {
    let survey = block_on(async {
        let root = assemble(&location, location.open()?, Identities::default(), Arc::new(Host::new()));
        root.list_earlier_generations().await.map_err(|error| error.to_string())?;
        detcd_archive::survey(&open(&location, None, Target::Latest).await?, false)
            .await
            .map_err(|error| error.to_string())
    });
    inspect::conclude(&survey?, false, is_json)
}

fn verify(
    Inspection { location, is_json, identity_file, skips_rebuild }: Inspection,
) -> Result<String, String> {
    let survey = block_on(async {
        let archive = open(&location, identity_file.as_deref(), Target::Latest).await?;
        let survey = match skips_rebuild {
            true => detcd_archive::survey(&archive, true).await,
            false => detcd_archive::verify(&archive, &UnnamedFiles(&std::env::temp_dir())).await,
        };
        survey.map_err(|error| error.to_string())
    });
    inspect::conclude(&survey?, true, is_json)
}

/// Writes the requested state to a temporary snapshot file.
pub(crate) fn rebuild(source: &Source) -> Result<Rebuilt, String> {
    rebuild_in(source, &UnnamedFiles(&std::env::temp_dir()))
}

/// Opens the file in this process, for as long as it is kept.
pub(crate) fn path_of(file: &std::fs::File) -> PathBuf {
    let descriptors = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    Path::new(descriptors).join(file.as_raw_fd().to_string())
}

fn rebuild_in<S: Scratch>(source: &Source, files: &S) -> Result<detcd_archive::Rebuilt<S::Output>, String> {
    if let Target::TimeMs(time_ms) = source.target {
        eprintln!("--to-time is {}", time::format(time_ms));
    }
    let rebuilt = block_on(async {
        let archive = open(&source.location, source.identity_file.as_deref(), source.target).await?;
        detcd_archive::rebuild(&archive, source.target, files).await.map_err(|error| error.to_string())
    });
    rebuilt.map_err(|error| format!("{error}; nothing was written"))
}

/// Whether the archive is of the data directory with this fingerprint.
pub(crate) fn lists_member(location: &Location, fingerprint: u64) -> Result<bool, String> {
    block_on(async {
        detcd_archive::lists_member(&open(location, None, Target::Latest).await?, fingerprint)
            .await
            .map_err(|error| error.to_string())
    })
}

impl Source {
    pub(crate) fn describe<F>(&self, rebuilt: &detcd_archive::Rebuilt<F>) -> String {
        let time =
            rebuilt.time_ms.map(|time_ms| format!(" (leases and auth as of {})", time::format(time_ms)));
        format!("revision {} of {}{}", rebuilt.revision, self.location.text, time.unwrap_or_default())
    }
}

/// The directory in which a new file will be.
pub(crate) fn check_new(path: &Path) -> Result<&Path, String> {
    if path.exists() {
        return Err(format!("{} already exists; choose another name", path.display()));
    }
    Ok(durable::parent(path))
}

fn publish(file: &NamedTempFile, path: &Path) -> std::io::Result<()> {
    durable::publish(file.as_file(), file.path(), path, Existing::Keep)
}

fn export((source, path): (Source, PathBuf)) -> Result<String, String> {
    let dir = check_new(&path)?;
    let rebuilt = rebuild_in(&source, &TempFiles(dir))?;
    let description = source.describe(&rebuilt);
    publish(&rebuilt.file, &path).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(format!("exported {description} to {}", path.display()))
}

fn keygen(path: PathBuf) -> Result<String, String> {
    let (dir, (contents, public_key)) = (check_new(&path)?, detcd_archive::generate_key());
    let written = NamedTempFile::new_in(dir).and_then(|mut file| {
        file.write_all(contents.as_bytes())?;
        publish(&file, &path)
    });
    written.map(|()| public_key).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

fn block_on<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    // The worker serves the connections while this thread compresses and checksums.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| format!("failed to start a runtime: {error}"))?;
    let result = runtime.block_on(work);
    // A write to a hung volume must not keep the process from exiting.
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}
