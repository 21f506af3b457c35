//! Starts the scheduled backups of this node's volumes.

use kagero_env::Env;
use kagero_raft::PeerId;

use super::{NodeActors, Options};

pub(super) fn start(_actors: &NodeActors, _env: &Env, _options: &Options, _id: PeerId) {}
