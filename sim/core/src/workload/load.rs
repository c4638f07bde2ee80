//! The clients, their roles and their rate: plain data, drawn from the seed.

use crate::random::{Seed, Stream};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The user with all permissions.
pub(super) const ROOT: &str = "root";
/// The users with limited permissions.
pub(super) const GUESTS: [&str; 2] = ["ann", "bob"];
/// The possible lease TTLs. Faults end shortly after 20 s, and no workload lease may last much longer.
const LEASE_TTLS_SECS: &[i64] = &[1, 2, 5];

/// The workload settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// The role of each client. A client has one request in flight at a time.
    pub clients: Vec<Role>,
    /// The number of shared keys.
    pub keys: usize,
    /// The skew of the key distribution. 0 is uniform, and higher values favour the first keys.
    pub skew: u32,
    /// The typical delay between a response and the next request.
    pub think_ms: u64,
    /// The share of register requests that are reads, per million.
    pub reads_per_million: u32,
    /// The share of register requests that are deletes, per million.
    pub deletes_per_million: u32,
    /// The share of register requests that are compare-and-swaps, per million. The remainder are puts.
    pub swaps_per_million: u32,
    /// The share of ranges that are serializable, per million.
    pub serializable_per_million: u32,
    /// The maximum size of a value.
    pub value_bytes_max: usize,
    /// The request timeout.
    pub patience_ms: u64,
    /// The share of responses that are lost, per million.
    pub lost_answers_per_million: u32,
    /// The probability of retrying a request with an unknown outcome, per million.
    pub retries_per_million: u32,
    /// The share of requests that fail instead of waiting for a leader, per million.
    pub require_leader_per_million: u32,
    /// The TTL of leases.
    pub lease_ttl_secs: i64,
    /// How long slow watchers leave a response unread.
    pub slow_watch_ms: u64,
    /// Whether clients that compact also disarm the NOSPACE alarm.
    #[serde(default)]
    pub frees_space: bool,
}

/// The workload that a client runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads, puts, deletes and swaps one key at a time.
    Registers,
    /// Transactions over several keys, nested ones too.
    Txns,
    /// Adds elements to a set, and reads it.
    Sets,
    /// Reads ranges: limits, orders, filters, counts, old revisions.
    Ranges,
    /// Compacts the store.
    Compactions,
    /// Watches keys.
    Watches,
    /// Grants, renews and revokes leases, attaches keys to them, and lets them expire.
    Leases,
    /// Acquires a lock and writes the guarded key.
    Locks,
    /// Campaigns in an election and proclaims values.
    Elections,
    /// Enqueues and dequeues elements.
    Queues,
    /// Administers users and roles, with auth on.
    Users,
    /// Attempts permitted and forbidden operations as an unprivileged user.
    Guests,
    /// Calls the Lock service. Needs gRPC.
    LockService,
    /// Calls the Election service. Needs gRPC.
    ElectionService,
}

/// The optional roles, each with its maximum number of clients and its probability per million.
const ROLES: [(Role, usize, u32); 10] = [
    (Role::Registers, 3, 700_000),
    (Role::Txns, 2, 400_000),
    (Role::Sets, 2, 250_000),
    (Role::Ranges, 1, 300_000),
    (Role::Compactions, 1, 400_000),
    (Role::Watches, 2, 400_000),
    (Role::Leases, 2, 300_000),
    (Role::Locks, 3, 200_000),
    (Role::Elections, 3, 150_000),
    (Role::Queues, 3, 200_000),
];

impl Load {
    /// Draws the workload settings from `seed`.
    pub fn draw(seed: Seed) -> Load {
        let mut stream = seed.stream("swarm/load");
        let mut clients = draw_roles(&mut seed.stream("swarm/roles"));
        clients.extend(draw_users(&mut seed.stream("swarm/users")));
        Load {
            clients,
            keys: 1 + stream.index(8),
            skew: stream.pick(&[0, 0, 1, 4]),
            think_ms: stream.pick(&[1, 20, 100]),
            reads_per_million: stream.pick(&[100_000, 300_000, 600_000]),
            deletes_per_million: stream.pick(&[0, 50_000]),
            swaps_per_million: stream.pick(&[0, 100_000]),
            serializable_per_million: stream.pick(&[0, 100_000, 500_000]),
            value_bytes_max: stream.pick(&[16, 16, 300, 1500]),
            patience_ms: stream.pick(&[500, 3000, 8000]),
            lost_answers_per_million: stream.pick(&[0, 0, 10_000]),
            retries_per_million: stream.pick(&[0, 300_000]),
            require_leader_per_million: stream.pick(&[0, 200_000]),
            lease_ttl_secs: stream.pick(LEASE_TTLS_SECS),
            slow_watch_ms: stream.pick(&[0, 0, 300, 3000]),
            frees_space: false,
        }
    }

    /// Ensures that a client compacts and disarms the NOSPACE alarm, for runs that exceed the quota.
    pub(crate) fn make_space(&mut self) {
        self.frees_space = true;
        if !self.clients.contains(&Role::Compactions) {
            self.clients.push(Role::Compactions);
        }
    }

    /// Adds Lock clients and Election clients, each with probability one half. For runs that serve gRPC.
    pub(crate) fn add_service_clients(&mut self, seed: Seed) {
        let mut stream = seed.stream("swarm/services");
        for role in [Role::LockService, Role::ElectionService] {
            if stream.happens(500_000) {
                self.clients.extend(std::iter::repeat_n(role, 2 + stream.index(2)));
            }
        }
    }

    /// Returns the user that a client logs in as, or `None` in a run without auth.
    pub fn user_of(&self, client: usize) -> Option<&'static str> {
        let is_guest = self.clients.get(client) == Some(&Role::Guests);
        let user = if is_guest { GUESTS[client % GUESTS.len()] } else { ROOT };
        self.clients.contains(&Role::Users).then_some(user)
    }

    /// Returns the typical delay between a response and the next request.
    pub fn think(&self) -> Duration {
        Duration::from_millis(self.think_ms)
    }

    /// Returns the request timeout.
    pub fn patience(&self) -> Duration {
        Duration::from_millis(self.patience_ms)
    }
}

/// Draws the auth clients. One run in eight has them.
fn draw_users(stream: &mut Stream) -> Vec<Role> {
    if !stream.happens(125_000) {
        return Vec::new();
    }
    let guests = 1 + stream.index(2);
    [Role::Users].into_iter().chain(std::iter::repeat_n(Role::Guests, guests)).collect()
}

/// Draws the clients' roles. At least one client writes the shared keys, so that watchers receive events.
fn draw_roles(stream: &mut Stream) -> Vec<Role> {
    let mut roles = vec![if stream.happens(800_000) { Role::Registers } else { Role::Txns }];
    for (role, most, per_million) in ROLES {
        if stream.happens(per_million) {
            let least = usize::from(matches!(role, Role::Locks | Role::Elections | Role::Queues));
            roles.extend(std::iter::repeat_n(role, (1 + least + stream.index(most)).min(3)));
        }
    }
    roles
}
