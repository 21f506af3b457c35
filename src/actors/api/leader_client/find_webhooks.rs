//! Finds out which webhooks must be called for a write. To do so, it plans the write (computes its changes to the
//! store), but commits nothing.

use kagero_resource::external_calls::Question;
use kagero_resource::plan::{questions, work_bytes};
use kagero_resource::{PlanInputs, Status};

use super::LeaderClient;
use crate::protocol::messages::{Consistency, GetWebhookCalls};

impl LeaderClient {
    /// Returns the webhook calls (questions) that the write still needs.
    pub(crate) async fn find_webhook_calls(
        self,
        GetWebhookCalls(request, consistency): GetWebhookCalls,
    ) -> Result<Vec<Question>, Status> {
        let view = match consistency {
            Consistency::Linearizable => self.clone().read_linearizable().await?,
            Consistency::AtLeast(revision) => self.clone().read_at_least(revision).await?,
        };
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.fork());
        let pod_security = self.pod_security;
        // If planning has to read many bytes, `workers` runs the job on another thread.
        let bytes = work_bytes(&view, &request);
        let owned_view = view.clone();
        let job = move || {
            let mut inputs = PlanInputs {
                now,
                entropy: &mut entropy,
                pod_security,
            };
            questions(&owned_view, &request, &mut inputs)
        };
        let questions = self.workers.run(bytes, job);
        questions.await?
    }
}
