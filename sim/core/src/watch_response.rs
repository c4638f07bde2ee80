//! Watch responses with decoded events. Client transports produce them, the history stores them, and the
//! checkers read them.

use detcd_proptests::reference::KeyValue;
use server_sim::wire;

/// A watch response, as the client reads it.
pub type WatchResponse = detcd_engine::watch::WatchResponse<Vec<WatchEvent>>;

/// One change of one key, as a watcher receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// Whether the key was deleted. If so, only the key and the mod revision of `kv` are set.
    pub is_delete: bool,
    /// The key-value pair after the change.
    pub kv: KeyValue,
    /// The key-value pair before the change.
    pub prev: Option<KeyValue>,
}

impl WatchEvent {
    /// Decodes a wire event.
    ///
    /// # Panics
    /// Panics if the event has no key.
    pub fn of(event: &wire::Event) -> WatchEvent {
        let fields = event.decoded();
        let kv = fields.kv.as_ref().expect("invariant violated: an event has a key");
        WatchEvent {
            is_delete: fields.kind == 1,
            kv: key_value(kv),
            prev: fields.prev_kv.as_ref().map(key_value),
        }
    }
}

pub(crate) fn key_value(kv: &wire::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key().to_vec().into(),
        value: kv.value().to_vec().into(),
        create_revision: kv.create_revision(),
        mod_revision: kv.mod_revision(),
        version: kv.version(),
        lease: kv.lease(),
    }
}
