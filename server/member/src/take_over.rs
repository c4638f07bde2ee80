//! State that the member, its cutover service and its listeners share while it takes over etcd's client
//! addresses. Not a stable API.

use detcd_engine::gate::{AddressUse, Gate};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// The state of `--take-over-client-urls`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Addresses {
    /// The addresses are not bound.
    #[default]
    Released,
    /// The addresses are requested, but binding them fails with this error.
    Unavailable(String),
    /// The addresses are bound, and have no connections.
    Held,
    /// Clients are served on the addresses.
    Served,
}

/// The takeover state, shared by one member's tasks.
#[derive(Debug, Default)]
pub struct TakeOver {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The write gate. `None` while the member is joining.
    gate: Option<Gate>,
    /// The attempt number of each cutover that has requested the addresses.
    requests: Vec<u32>,
    urls: Vec<String>,
    addresses: Addresses,
}

/// A request for the addresses, which lasts until it is dropped or its attempt is superseded.
#[derive(Debug)]
pub(crate) struct AddressRequest {
    take_over: Arc<TakeOver>,
    attempt: u32,
}

impl TakeOver {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while it is held")
    }

    /// The write gate as applied by this member. `None` while the member is joining.
    pub fn gate(&self) -> Option<Gate> {
        self.state().gate
    }

    pub(crate) fn set_gate(&self, gate: Option<Gate>) {
        self.state().gate = gate;
        self.changed.notify_one();
    }

    pub(crate) fn request(self: &Arc<Self>, attempt: u32) -> AddressRequest {
        self.state().requests.push(attempt);
        self.changed.notify_one();
        AddressRequest { take_over: Arc::clone(self), attempt }
    }

    /// How the listeners should currently use the addresses.
    pub fn wanted(&self) -> AddressUse {
        let State { gate, requests, .. } = &*self.state();
        gate.map_or(AddressUse::Release, |gate| gate.address_use(requests.contains(&gate.attempt)))
    }

    /// Returns when `wanted` may have changed since the last call. Only one task may wait.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Records the current state of the listeners.
    pub fn report(&self, urls: Vec<String>, addresses: Addresses) {
        let mut state = self.state();
        (state.urls, state.addresses) = (urls, addresses);
    }

    /// Returns the URLs and the address state last passed to `report`.
    pub(crate) fn reported(&self) -> (Vec<String>, Addresses) {
        let state = self.state();
        (state.urls.clone(), state.addresses.clone())
    }
}

impl Drop for AddressRequest {
    fn drop(&mut self) {
        let requests = &mut self.take_over.state().requests;
        let at = requests.iter().position(|attempt| *attempt == self.attempt).expect("it was added");
        requests.swap_remove(at);
        self.take_over.changed.notify_one();
    }
}
