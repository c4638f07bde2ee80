//! Compiles the .proto files without protoc, for the build scripts of the member and of its simulated build.

use protox::prost_reflect::prost_types::FileDescriptorSet;

/// The directory of the .proto files.
pub const DIR: &str = env!("CARGO_MANIFEST_DIR");

/// The files to compile, relative to [`DIR`]. Their imports are compiled too.
pub const FILES: [&str; 6] = [
    "detcd/operations.proto",
    "detcd/peer.proto",
    "etcd/api/etcdserverpb/rpc.proto",
    "etcd/api/etcdserverpb/auth.proto",
    "v3lock.proto",
    "v3election.proto",
];

/// A `TxnRequest` that has not been decoded yet. No .proto file defines this message.
const ENCODED_TXN: &str = ".etcdserverpb.EncodedTxn";

/// The messages that the member implements by hand, with their Rust paths. `KeyValue` and `Event` are most of the
/// traffic and encode directly from the store.
pub const EXTERN_PATHS: [(&str, &str); 3] = [
    (".mvccpb.KeyValue", "crate::wire::KeyValue"),
    (".mvccpb.Event", "crate::wire::Event"),
    (ENCODED_TXN, "crate::wire::EncodedTxn"),
];

/// Compiles [`FILES`].
pub fn compile() -> Result<FileDescriptorSet, protox::Error> {
    println!("cargo:rerun-if-changed={DIR}");
    protox::compile(FILES, [DIR])
}

/// Makes every method that takes a `TxnRequest` take it still encoded.
pub fn take_encoded_txns(files: &mut FileDescriptorSet) {
    let services = files.file.iter_mut().flat_map(|file| &mut file.service);
    for method in services.flat_map(|service| &mut service.method) {
        if method.input_type() == ".etcdserverpb.TxnRequest" {
            method.input_type = Some(ENCODED_TXN.to_owned());
        }
    }
}
