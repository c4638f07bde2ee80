//! TLS for listeners and dialers, on rustls and aws-lc.
//!
//! ```text
//!    files ── sources (reloaded) ── config ─┬─ server ─┬─ verifier ── x509
//!                                           └─ client ─┘
//! ```
//!
//! A handshake uses the configuration that is current when it starts.

mod cipher_suites;
mod common_name;
mod config;
mod error;
mod expiry;
mod files;
mod peer_address;
mod reason;
mod self_signed;
mod server_name;
mod side;
mod sources;
mod verifier;
mod x509;

pub(crate) use common_name::is_of_witness;
pub use common_name::{common_name, common_name_in};
pub use error::TlsError;
pub use peer_address::check_address;
pub use reason::{readable, reason};
pub use self_signed::self_signed;
#[doc(hidden)]
pub use server_name::NameFilter;
pub use side::Tls;

#[cfg(test)]
mod tests;
// Outside `x509`, because the fuzz crate compiles that module too.
#[cfg(test)]
mod x509_tests;
