//! The command line of `detcd gateway`.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::serving;
use crate::proxy::tcp::{self, Settings};
use detcd_flags::LogLevel;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "gateway",
    about: "Forward TCP connections to the members of a cluster",
    // They may stand before `start`.
    shared_flags: &[
        serving::LISTEN,
        serving::ENDPOINTS,
        serving::DOMAIN,
        serving::SERVICE,
        serving::INSECURE,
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
        does: Does::Work(|call| Box::pin(serving::logged(LogLevel::Info, start(call)))),
        ..PLAIN
    }]),
    ..PLAIN
};

async fn start(call: Call) -> Result<(), Failure> {
    let endpoints = serving::endpoints(&call.given, false).await?;
    let settings = Settings {
        listen: serving::listen(&call.given, false)?,
        endpoints: endpoints.iter().map(|url| url.address()).collect(),
        retry_delay: call.given.duration("retry-delay"),
    };
    tcp::serve(settings).await.map_err(Failure::error)
}
