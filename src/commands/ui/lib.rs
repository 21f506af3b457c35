//! `kagero ui`: a page that shows a cluster live.
//!
//! The command serves the page, so that it outlives any node, and reads the cluster with the user's own rights. A request
//! passes `guard`, and gets one of `files`, a `lookup` or a `feed`. Each visible tab has a feed, which follows the
//! `sources` and sends their `differences`. Without a tab, nothing asks the cluster. What the objects mean is decided
//! in the browser, by `page/model.js`.

mod cluster;
mod command;
mod differences;
mod feed;
mod files;
mod guard;
mod lookup;
mod server;
mod sources;

pub use cluster::Cluster;
pub use command::{EXAMPLES, UiArgs};
pub use server::Server;
