//! What Linux's `/proc` shows of the etcd that runs on this host.

use detcd_flags::etcd::{self, Configuration};
use detcd_member::url::Url;
use detcd_net::sockets;
use std::fs;

/// The flags, variables and configuration file of the process that listens at one of these URLs.
pub fn configuration(urls: &[Url]) -> Result<Configuration, String> {
    let process = sockets::process_at(urls).ok_or("this user cannot inspect it")?;
    let words = |name| {
        let bytes = fs::read(process.join(name)).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        Ok::<_, String>(Vec::from_iter(text.split_terminator('\0').map(str::to_owned)))
    };
    let assignment =
        |word: String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    // The process may be in a container.
    let read_file = |path: &str| match path.strip_prefix('/') {
        Some(path) => fs::read(process.join("root").join(path)),
        None => fs::read(process.join("cwd").join(path)),
    };
    let (arguments, variables) =
        (words("cmdline")?.into_iter().skip(1), words("environ")?.into_iter().filter_map(assignment));
    etcd::read(arguments, variables, read_file)
}

pub(crate) fn urls(configuration: &Configuration, flags: &[&str]) -> Vec<Url> {
    let texts =
        flags.iter().filter_map(|name| configuration.flags.get(*name)).flat_map(|list| list.split(','));
    texts.filter_map(|text| Url::parse(text.trim()).ok()).collect()
}

/// The client addresses in a configuration that the `taken` ones do not cover.
pub fn missed_addresses(configuration: &Configuration, taken: &[Url]) -> Vec<String> {
    let is_taken =
        |url: &Url| taken.iter().any(|taken| taken.place == url.place || sockets::covers(taken, url));
    let urls = urls(configuration, &["listen-client-urls", "listen-client-http-urls"]);
    urls.iter().filter(|url| !is_taken(url)).map(Url::address).collect()
}
