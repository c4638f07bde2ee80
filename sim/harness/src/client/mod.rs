//! The `etcd-client` crate over the simulated network. Requests and responses go through the real crate; only connecting is
//! replaced.

mod channel;

pub use crate::options::ConnectOptions;

use crate::driver::network::Route;
use crate::driver::world::World;
use etcd_client::{
    CampaignResponse, Channel, CompactionOptions, CompactionResponse, DeleteOptions, DeleteResponse,
    ElectionClient, Error, GetOptions, GetResponse, KvClient, LeaderResponse, LeaseClient, LeaseGrantOptions,
    LeaseGrantResponse, LeaseKeepAliveStream, LeaseKeeper, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveOptions, LeaseTimeToLiveResponse, LockClient, LockOptions, LockResponse, ObserveStream,
    ProclaimOptions, ProclaimResponse, PutOptions, PutResponse, ResignOptions, ResignResponse, Txn,
    TxnResponse, UnlockResponse, WatchClient, WatchOptions, WatchStream,
};
use std::ops::{Deref, DerefMut};
use tower::util::BoxCloneSyncService;

#[derive(Clone)]
pub struct Client(etcd_client::Client);

impl From<Client> for etcd_client::Client {
    fn from(client: Client) -> etcd_client::Client {
        client.0
    }
}

impl Deref for Client {
    type Target = etcd_client::Client;

    fn deref(&self) -> &etcd_client::Client {
        &self.0
    }
}

impl DerefMut for Client {
    fn deref_mut(&mut self) -> &mut etcd_client::Client {
        &mut self.0
    }
}

macro_rules! delegate {
    ($($name:ident($($argument:ident: $type:ty),*) -> $response:ty;)*) => {
        $(pub async fn $name(&mut self, $($argument: $type),*) -> Result<$response, Error> {
            self.0.$name($($argument),*).await
        })*
    };
}

impl Client {
    /// Like the real client, it connects lazily.
    pub async fn connect<E: AsRef<str>, S: AsRef<[E]>>(
        endpoints: S,
        options: Option<ConnectOptions>,
    ) -> Result<Client, Error> {
        let outside = "this build has `--cfg madsim`, so it can connect only from a node of a `detcd_harness::Simulation`";
        let (world, node) = World::current_node().ok_or_else(|| Error::EndpointError(outside.to_owned()))?;
        let known = world.endpoints();
        let route = |endpoint: &E| {
            let (endpoint, known_list) = (endpoint.as_ref(), known.join(", "));
            let address =
                endpoint.split_once("://").map_or(endpoint, |(_, address)| address).trim_end_matches('/');
            let place = known.iter().position(|url| url.strip_prefix("http://") == Some(address));
            let unknown = || {
                Error::InvalidArgs(format!(
                    "{endpoint} is not a simulated member; `Node::endpoints` has {known_list}"
                ))
            };
            Ok(Route::new(world.clone(), &node, place.ok_or_else(unknown)?))
        };
        let routes = endpoints.as_ref().iter().map(route).collect::<Result<Vec<_>, Error>>();
        let routes = routes
            .inspect_err(|error| world.tally(&node, |tally| tally.connect_error = Some(error.to_string())))?;
        if routes.is_empty() {
            return Err(Error::InvalidArgs("empty endpoints".to_owned()));
        }
        let balancer = channel::Balancer::new(world, routes, options.unwrap_or_default());
        let service = tower::service_fn(move |request| balancer.clone().call(request));
        etcd_client::Client::from_channel(Channel::Custom(BoxCloneSyncService::new(service)), None)
            .await
            .map(Client)
    }

    pub fn kv_client(&self) -> KvClient {
        self.0.kv_client()
    }

    pub fn watch_client(&self) -> WatchClient {
        self.0.watch_client()
    }

    pub fn lease_client(&self) -> LeaseClient {
        self.0.lease_client()
    }

    pub fn lock_client(&self) -> LockClient {
        self.0.lock_client()
    }

    pub fn election_client(&self) -> ElectionClient {
        self.0.election_client()
    }

    delegate! {
        put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, options: Option<PutOptions>) -> PutResponse;
        get(key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> GetResponse;
        delete(key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> DeleteResponse;
        compact(revision: i64, options: Option<CompactionOptions>) -> CompactionResponse;
        txn(txn: Txn) -> TxnResponse;
        watch(key: impl Into<Vec<u8>>, options: Option<WatchOptions>) -> WatchStream;
        lease_grant(ttl: i64, options: Option<LeaseGrantOptions>) -> LeaseGrantResponse;
        lease_revoke(id: i64) -> LeaseRevokeResponse;
        lease_keep_alive(id: i64) -> (LeaseKeeper, LeaseKeepAliveStream);
        lease_time_to_live(id: i64, options: Option<LeaseTimeToLiveOptions>) -> LeaseTimeToLiveResponse;
        leases() -> LeaseLeasesResponse;
        lock(name: impl Into<Vec<u8>>, options: Option<LockOptions>) -> LockResponse;
        unlock(key: impl Into<Vec<u8>>) -> UnlockResponse;
        campaign(name: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, lease: i64) -> CampaignResponse;
        proclaim(value: impl Into<Vec<u8>>, options: Option<ProclaimOptions>) -> ProclaimResponse;
        leader(name: impl Into<Vec<u8>>) -> LeaderResponse;
        observe(name: impl Into<Vec<u8>>) -> ObserveStream;
        resign(options: Option<ResignOptions>) -> ResignResponse;
    }
}
