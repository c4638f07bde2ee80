//! Client workloads, one per file. Each client runs one workload, sends one request at a time, and has its
//! own random stream. All clients use a `client_transport::ClientTransport` and record into one `History`.

pub(crate) mod alarms;
pub mod client;
pub mod compactions;
pub mod fencing;
pub mod guests;
pub mod keys;
pub mod leases;
mod load;
pub mod queues;
pub mod ranges;
pub mod registers;
mod services;
pub mod sets;
pub mod txns;
pub mod users;
pub mod watches;

pub use load::{Load, Role};

use client::Client;

/// Runs the workload of `role` until the run ends.
pub async fn run(mut client: Client, role: Role) {
    client.choose_member();
    match role {
        Role::Registers => registers::run(client).await,
        Role::Txns => txns::run(client).await,
        Role::Sets => sets::run(client).await,
        Role::Ranges => ranges::run(client).await,
        Role::Compactions => compactions::run(client).await,
        Role::Watches => watches::run(client).await,
        Role::Leases => leases::run(client).await,
        Role::Locks => fencing::run(client, fencing::Kind::Lock).await,
        Role::Elections => fencing::run(client, fencing::Kind::Election).await,
        Role::Queues => queues::run(client).await,
        Role::Users => users::run(client).await,
        Role::Guests => guests::run(client).await,
        Role::LockService => services::run_locks(client).await,
        Role::ElectionService => services::run_elections(client).await,
    }
}
