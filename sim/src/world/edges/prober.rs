//! [`SimProber`]: lets every health probe of a container succeed, because simulated containers run no servers.

use std::time::Duration;

use async_trait::async_trait;
use kagero_agent::{HttpCheck, Verdict};
use kagero_interfaces::probe::Prober;

/// A prober for which all containers are healthy.
pub struct SimProber;

#[async_trait(?Send)]
impl Prober for SimProber {
    async fn http(&self, _: &HttpCheck, _: Duration) -> Verdict {
        Verdict::Succeeded
    }

    async fn tcp(&self, _: &str, _: Duration) -> Verdict {
        Verdict::Succeeded
    }

    async fn grpc(&self, _: &str, _: &str, _: Duration) -> Verdict {
        Verdict::Succeeded
    }
}
