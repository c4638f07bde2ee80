//! Generates the member's gRPC messages with madsim-tonic's services.

use prost::Message;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut files = detcd_proto::compile()?;
    let described = out_dir.join("etcdserverpb.descriptors");
    for file in &mut files.file {
        file.source_code_info = None;
    }
    detcd_proto::take_encoded_txns(&mut files);
    std::fs::write(&described, files.encode_to_vec())?;
    let mut builder = madsim_tonic_build::configure()
        .file_descriptor_set_path(described)
        // It would name the files relative to this package, where they are not, and cause a rebuild every time.
        .emit_rerun_if_changed(false)
        .skip_protoc_run()
        .bytes(["."]);
    for (proto_path, rust_path) in detcd_proto::EXTERN_PATHS {
        builder = builder.extern_path(proto_path, rust_path);
    }
    builder.compile_protos(&detcd_proto::FILES, &[detcd_proto::DIR])?;
    Ok(())
}
