//! The `ETCDCTL_*` connection variables, for commands that have flags of their own.

use super::settings::{Settings, url};
use super::{args, global_flags};
use crate::client;
use detcd_member::url::Url;
use std::os::unix::ffi::OsStringExt;

pub(crate) type Variables = Vec<(String, Vec<u8>)>;

pub(crate) const ENDPOINTS: &str = "ETCDCTL_ENDPOINTS";

pub(crate) fn of_process() -> Variables {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_vec())))
        .collect()
}

/// The addresses in a list of endpoints, with or without a scheme.
pub(crate) fn addresses(endpoints: &str) -> Vec<String> {
    endpoints
        .split(',')
        .filter_map(|endpoint| url(endpoint.trim(), false).ok().as_ref().map(Url::address))
        .collect()
}

/// The connection that `detcd ctl` would make with these variables. It must not be called inside a runtime.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn connection(variables: &Variables) -> Result<client::Settings, String> {
    let mut given =
        args::parse(Vec::new(), global_flags::FLAGS.iter().collect()).expect("no arguments are valid");
    let read = async {
        global_flags::set_by_variables(&mut given, 0, variables)?;
        Settings::read(&given).await?.client()
    };
    read.await.map_err(|failure| failure.text)
}
