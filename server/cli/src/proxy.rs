//! `detcd gateway` and `detcd grpc-proxy`.

pub(crate) mod grpc;
pub(crate) mod tcp;
