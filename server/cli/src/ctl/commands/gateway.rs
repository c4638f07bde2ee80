//! The command line of `detcd gateway`.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::proxy_setup;
use crate::proxy::tcp::{self, Settings};
use detcd_flags::LogLevel;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "gateway",
    about: "Forward TCP connections to the members of a cluster",
    // They may stand before `start`.
    shared_flags: &[
        proxy_setup::LISTEN,
        proxy_setup::ENDPOINTS,
        proxy_setup::DOMAIN,
        proxy_setup::SERVICE,
        proxy_setup::INSECURE,
        Flag::text(
            "trusted-ca-file",
            "",
            "Ignored: TLS passes through the gateway, and clients verify the members' certificates",
        ),
        Flag::new(Kind::Duration, "retry-delay", "1m0s", "How long to skip an unreachable endpoint"),
    ],
    does: Does::Choose(&[&Command {
        name: "start",
        about: "Start the gateway",
        does: Does::Work(|call| Box::pin(proxy_setup::logged(LogLevel::Info, start(call)))),
        ..PLAIN
    }]),
    ..PLAIN
};

async fn start(call: Call) -> Result<(), Failure> {
    let endpoints = proxy_setup::endpoints(&call.given, false).await?;
    let settings = Settings {
        listen: proxy_setup::listen(&call.given, false)?,
        endpoints: endpoints.iter().map(|url| url.address()).collect(),
        retry_delay: call.given.duration("retry-delay"),
    };
    tcp::serve(settings).await.map_err(Failure::error)
}
