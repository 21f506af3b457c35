//! Fixtures that several test programs and the fuzz targets share. A fixture that only one program uses is in that
//! program's folder `fixtures`.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod backend;
pub mod churn;
pub mod client;
pub mod remote;

pub use backend::{
    Backend, CLOSED_PORT, EndWatches, ForgetHistory, KeepLogsOpen, LoopbackListener, RestoreState,
    SaveState, SetLog, serve, state,
};
