//! Finds out which webhooks must be called for a write. To do so, it plans the write (computes its changes to the
//! store), but commits nothing.

use kagero_protocol::messages::{Consistency, GetQuestions};
use kagero_resource::external_calls::Question;
use kagero_resource::{PlanInputs, Status};
use kagero_store::View;

use super::LeaderClient;

impl LeaderClient {
    /// Returns the webhook calls (questions) that the write still needs.
    pub(crate) async fn find_webhook_calls(
        self,
        GetQuestions(request, consistency): GetQuestions,
    ) -> Result<Vec<Question>, Status> {
        match consistency {
            Consistency::Linearizable => self.clone().read_linearizable().await?,
            Consistency::AtLeast(revision) => self.clone().read_at_least(revision).await?,
        };
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.fork());
        let pod_security = self.pod_security;
        let planned = request.clone();
        let job = move |view: &View| {
            let mut inputs = PlanInputs {
                now,
                entropy: &mut entropy,
                pod_security,
            };
            planned.questions(view, &mut inputs)
        };
        self.compute(&request, job).await?
    }
}
