//! Checks the cloud's metadata service, the machine's identity, and its permissions for `--machines`.

use std::rc::Rc;

use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::cloud::detect::{self, Provider};
use kagero_interfaces::cloud::{CloudError, Permission, Web};
use tokio::time::{Instant, timeout_at};

use super::report::Status;
use super::{ANSWER_TIMEOUT, Finding, Preview};

pub(super) async fn check(node: &Preview) -> Vec<Finding> {
    let manages_machines = !node.options.machines.is_empty() && !node.is_worker();
    let Some(provider) = node.provider() else {
        return vec![if manages_machines {
            Finding::fault("--machines needs a cloud, and none is detected: set --cloud")
        } else {
            Finding::unused("none is detected or set")
        }];
    };
    vec![match Web::new() {
        Ok(web) => examine(web, provider, manages_machines).await,
        Err(error) => Finding::fault(format!("{}: install the package ca-certificates", error.0)),
    }]
}

async fn examine(web: Web, provider: Provider, manages_machines: bool) -> Finding {
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let silence = || CloudError(format!("no answer within {ANSWER_TIMEOUT:?}"));
    let connected = timeout_at(
        deadline,
        detect::connect_with(web, provider, Rc::new(SystemClock::new())),
    )
    .await;
    let (cloud, id) = match connected.unwrap_or_else(|_| Err(silence())) {
        Ok(connected) => connected,
        Err(CloudError(reason)) => {
            return Finding::fault(format!(
                "the metadata service fails ({reason}), so no eviction is announced: enable it for this machine, or correct --cloud"
            ));
        }
    };
    if !manages_machines {
        return Finding::fine(format!(
            "this is {id}; it manages no machines, so it needs no permissions for them"
        ));
    }
    let permissions = timeout_at(deadline, cloud.permissions()).await;
    judge(
        provider,
        &id,
        permissions.unwrap_or_else(|_| Err(silence())),
    )
}

fn judge(
    provider: Provider,
    id: &str,
    permissions: Result<Vec<Permission>, CloudError>,
) -> Finding {
    let [attach, grant] = admin_commands(provider, id);
    let permissions = match permissions {
        Ok(permissions) => permissions,
        Err(CloudError(reason)) => {
            return Finding::fault(format!(
                "{id} cannot use the cloud's API ({reason}). If it has no identity, an administrator gives it one with `{attach}`"
            ));
        }
    };
    let missing = permissions
        .iter()
        .filter(|permission| !permission.is_granted);
    let missing = missing
        .map(|permission| &*permission.name)
        .collect::<Vec<_>>()
        .join(", ");
    let (status, text) = match (permissions.len(), &*missing) {
        (0, _) => (Status::Unchecked, "is told of no permissions".to_owned()),
        (count, "") => (
            Status::Fine,
            format!("has all {count} permissions that were tried"),
        ),
        _ => (
            Status::Fault,
            format!("lacks {missing}. An administrator grants that with `{grant}`"),
        ),
    };
    Finding::new(status, format!("{id} {text}"))
}

/// The commands that give the machine an identity, and that grant permissions. Words in capitals must be replaced.
fn admin_commands(provider: Provider, id: &str) -> [String; 2] {
    let name = id.rsplit('/').next().unwrap_or(id);
    match provider {
        Provider::Aws => [
            format!("aws ec2 associate-iam-instance-profile --instance-id {name} --iam-instance-profile Name=PROFILE"),
            "aws iam put-role-policy --role-name ROLE --policy-name kagero-machines --policy-document file://POLICY".to_owned(),
        ],
        Provider::Azure => [
            format!("az vm identity assign --ids {}", id.trim_start_matches("azure://")),
            "az role assignment create --assignee IDENTITY --role ROLE --scope RESOURCE_GROUP_ID".to_owned(),
        ],
        Provider::Gcp => [
            format!("gcloud compute instances set-service-account {name} --service-account ACCOUNT --scopes cloud-platform"),
            "gcloud projects add-iam-policy-binding PROJECT --member serviceAccount:ACCOUNT --role ROLE".to_owned(),
        ],
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use fake_clouds::{Power, State};
    use futures::FutureExt;

    use super::*;

    const PROVIDERS: [Provider; 3] = [Provider::Aws, Provider::Azure, Provider::Gcp];

    async fn examine_fake(
        provider: Provider,
        manages_machines: bool,
        change: fn(&mut State),
    ) -> Finding {
        let mut state = State::default();
        state
            .machines
            .insert("n1".to_owned(), (Some("main"), Power::On));
        change(&mut state);
        let machines = state.machines.clone();
        let state = Rc::new(RefCell::new(state));
        let served = Rc::clone(&state);
        let web = Web::without_network(Rc::new(move |request| {
            std::future::ready(served.borrow_mut().answer("n1", &request)).boxed_local()
        }));
        let finding = examine(web.unwrap(), provider, manages_machines).await;
        assert_eq!(
            state.borrow().machines,
            machines,
            "no machine is started or stopped"
        );
        finding
    }

    #[track_caller]
    fn assert_finding(finding: &Finding, status: Status, text: &str) {
        assert!(
            finding.status == status && finding.detail.contains(text),
            "{finding:?}"
        );
    }

    #[actix::test]
    async fn a_failing_metadata_service_is_a_fault() {
        for provider in PROVIDERS {
            let finding =
                examine_fake(provider, false, |state| state.failures = vec![403; 20]).await;
            assert_finding(&finding, Status::Fault, "metadata service");
        }
    }

    #[actix::test]
    async fn only_a_node_that_manages_machines_needs_an_identity() {
        for provider in PROVIDERS {
            let remove_identity = |state: &mut State| state.has_no_identity = true;
            assert_finding(
                &examine_fake(provider, false, remove_identity).await,
                Status::Fine,
                "n1",
            );
            assert_finding(
                &examine_fake(provider, true, remove_identity).await,
                Status::Fault,
                "identity",
            );
            assert_finding(
                &examine_fake(provider, true, |_| {}).await,
                Status::Fine,
                "has all",
            );
        }
    }

    #[test]
    fn only_missing_permissions_are_named() {
        let permissions = [("list", true), ("start", false)].map(|(name, is_granted)| Permission {
            name: name.to_owned(),
            is_granted,
        });
        assert_finding(
            &judge(Provider::Aws, "n1", Ok(permissions.into())),
            Status::Fault,
            "lacks start.",
        );
        assert_eq!(
            judge(Provider::Aws, "n1", Ok(Vec::new())).status,
            Status::Unchecked
        );
    }
}
