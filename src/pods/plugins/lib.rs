//! Calls storage drivers (CSI) and device plug-ins at their sockets.

pub mod devices;
pub mod grpc;
pub mod storage;
