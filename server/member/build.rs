//! Generates the gRPC messages and services.
//!
//! Byte fields become `bytes::Bytes`, so that a decoded key is a slice of the received message.

use prost::Message;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut files = detcd_proto::compile()?;
    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut described = files.clone();
    // Reflection lists the client API only.
    described.file.retain(|file| file.package() != "detcd.peer");
    for file in &mut described.file {
        file.source_code_info = None;
    }
    std::fs::write(out_dir.join("etcdserverpb.descriptors"), described.encode_to_vec())?;
    detcd_proto::take_encoded_txns(&mut files);
    let mut builder = tonic_prost_build::configure().bytes(".");
    for (proto_path, rust_path) in detcd_proto::EXTERN_PATHS {
        builder = builder.extern_path(proto_path, rust_path);
    }
    builder.compile_fds(files)?;
    Ok(())
}
