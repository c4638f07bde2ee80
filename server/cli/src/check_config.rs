//! `--check-config`: reports what would prevent the member from starting or serving, warns of unsafe settings, and changes nothing.

use detcd_embed::memory_budget;
use detcd_flags::Settings;
use detcd_net::tls::Tls;
use detcd_net::{discovery, peer_urls};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(mut settings: Settings) -> ExitCode {
    // Sets, because both sides often use the same files.
    let (mut errors, mut warnings) = (BTreeSet::new(), BTreeSet::new());
    if !settings.server.data_dir.join("member").exists() {
        peer_urls::match_advertised(&mut settings.server, Duration::ZERO).await;
        errors.extend(discovery::check(&settings).err().map(|error| error.to_string()));
        errors.extend(detcd_embed::check_first_start(&settings).err());
    } else {
        warnings.extend(memory_budget::check_directory(&settings).await);
    }
    for side in [&settings.client_tls, &settings.peer_tls] {
        match Tls::new(side.settings.clone()) {
            Ok(tls) => {
                warnings.extend(tls.warnings());
                let required = tls.expiries().into_iter().filter(|expiry| expiry.is_required);
                errors.extend(required.filter_map(|expiry| expiry.problem));
            }
            Err(error) => errors.extend([error.to_string()]),
        }
    }
    errors.extend(detcd_embed::check_token_keys(&settings.auth.tokens).err());
    let risks = settings.review().findings;
    warnings.extend(risks.iter().map(|risk| format!("{}; {}", risk.cause, risk.remedy)));
    settings.notices.iter().for_each(|notice| println!("{notice}"));
    warnings.difference(&errors).for_each(|warning| println!("warning: {warning}"));
    errors.iter().for_each(|error| eprintln!("{error}"));
    if !errors.is_empty() {
        return ExitCode::FAILURE;
    }
    println!("the configuration is valid");
    if !risks.is_empty() {
        eprintln!("but it is not safe for production; see the warnings above");
    }
    ExitCode::SUCCESS
}
