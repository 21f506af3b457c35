//! Runs one ACME order: gets the account, proves control of the hosts, and downloads the certificate.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::Recipient;
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, ChallengeType, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use kagero_images::run_on_pull_thread;
use kagero_interfaces::acme_http::AcmeHttp;
use kagero_interfaces::worker_threads::{Panicked, catch_panic_async};
use kagero_protocol::messages::Submit;
use kagero_resource::{ObjectKey, ResourceName, Status};
use kagero_store::View;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::due::{account_data, first_server};
use super::{
    ACCOUNT_SECRET, AcmeOptions, CHALLENGES_CONFIG_MAP, FIRST_SERVER_KEY, NAMESPACE, WRITER, patch,
    write,
};

/// The ACME server checks a host by sending a token to any node, which must know the matching response. This is how
/// long to wait for the responses to reach all nodes. They normally need only milliseconds.
const PROPAGATION_DELAY: Duration = Duration::from_secs(1);
/// How to poll the ACME server for the status of an order.
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(60));

/// Why an order failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum OrderError {
    #[error("{0}")]
    Server(#[from] instant_acme::Error),
    #[error("the server offers no HTTP-01 challenge for {0}")]
    NoHttpChallenge(String),
    #[error(
        "the server could not verify {0}. Does its name lead to this cluster's nodes, and is port 80 open?"
    )]
    Unverified(String),
    #[error("the certificate cannot be read")]
    Unreadable,
    #[error("the new certificate is already due for renewal. Is this node's clock right?")]
    AlreadyDue,
    #[error("the new certificate lacks one of the hosts. Does the server allow them all?")]
    LacksHost,
    #[error("it took more than {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("cannot write to the cluster: {0}")]
    Store(Status),
    #[error("the thread for the order failed: {0}")]
    Thread(#[from] std::io::Error),
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// A certificate and its key, in PEM.
pub(super) struct IssuedCertificate {
    pub(super) chain: String,
    pub(super) key: String,
}

/// Orders a certificate for these hosts. The server can make the ACME library compute for seconds, or panic.
pub(super) async fn order_on_other_thread(
    options: AcmeOptions,
    hosts: BTreeSet<String>,
    view: View,
    submit: Recipient<Submit>,
) -> Result<IssuedCertificate, OrderError> {
    let ordering = async move { order(&options, &hosts, &view, &submit).await };
    run_on_pull_thread(catch_panic_async(ordering)).await??
}

async fn order(
    options: &AcmeOptions,
    hosts: &BTreeSet<String>,
    view: &View,
    submit: &Recipient<Submit>,
) -> Result<IssuedCertificate, OrderError> {
    let account = load_or_create_account(options, view, submit).await?;
    let names: Vec<Identifier> = hosts.iter().cloned().map(Identifier::Dns).collect();
    let mut order = account.new_order(&NewOrder::new(&names)).await?;
    let mut responses_by_token = Map::new();
    let challenge_result = solve_challenges(&mut order, &mut responses_by_token, submit).await;
    if !responses_by_token.is_empty() {
        // Remove the published tokens from their ConfigMap (in a merge patch, null removes a key). If the write fails,
        // an unused token remains, which is harmless.
        let removals = responses_by_token
            .into_iter()
            .map(|(token, _)| (token, Value::Null));
        let _ = publish_tokens(removals.collect(), submit).await;
    }
    challenge_result?;
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&POLLING).await?;
    Ok(IssuedCertificate { chain, key })
}

/// Answers the server's challenge for each host, and waits for the result. Adds each published token and its response
/// to `responses_by_token`, so that the caller can remove them later.
async fn solve_challenges(
    order: &mut Order,
    responses_by_token: &mut Map<String, Value>,
    submit: &Recipient<Submit>,
) -> Result<(), OrderError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }
        let name = authorization.identifier().to_string();
        let challenge = authorization.challenge(ChallengeType::Http01);
        let challenge = challenge.ok_or(OrderError::NoHttpChallenge(name))?;
        let response = challenge.key_authorization().as_str().to_owned();
        responses_by_token.insert(challenge.token.clone(), response.into());
    }
    if !responses_by_token.is_empty() {
        publish_tokens(responses_by_token.clone(), submit)
            .await
            .map_err(OrderError::Store)?;
        sleep(PROPAGATION_DELAY).await;
    }
    // Tell the server that it may now request the responses.
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Valid
            && let Some(mut challenge) = authorization.challenge(ChallengeType::Http01)
        {
            challenge.set_ready().await?;
        }
    }
    if order.poll_ready(&POLLING).await? == OrderStatus::Ready {
        return Ok(());
    }
    // The order has failed. Find out which hosts were not verified, and why.
    let mut failed_hosts = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let state = authorization.refresh().await?;
        if state.status == AuthorizationStatus::Valid {
            continue;
        }
        let mut problems = state
            .challenges
            .iter()
            .filter_map(|challenge| challenge.error.as_ref());
        let reason = problems.next().map(|problem| format!(" ({problem})"));
        failed_hosts.push(format!(
            "{}{}",
            state.identifier(),
            reason.unwrap_or_default()
        ));
    }
    Err(OrderError::Unverified(failed_hosts.join(", ")))
}

/// Writes tokens and their responses to the ConfigMap that all nodes read.
async fn publish_tokens(
    responses_by_token: Map<String, Value>,
    submit: &Recipient<Submit>,
) -> Result<(), Status> {
    let key = ObjectKey::new(NAMESPACE, CHALLENGES_CONFIG_MAP);
    let written = write(
        submit,
        patch("configmaps", &key, json!({ "data": responses_by_token })),
    )
    .await;
    match written {
        Err(status) if status.code == 404 => {
            let config_map = json!({
                "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CHALLENGES_CONFIG_MAP}, "data": responses_by_token,
            });
            let config_maps = ResourceName::new("", "v1", "configmaps");
            write(submit, WRITER.create(config_maps, NAMESPACE, config_map)).await
        }
        written => written,
    }
}

/// Returns the cluster's account at the ACME server. The account is created for the first order.
async fn load_or_create_account(
    options: &AcmeOptions,
    view: &View,
    submit: &Recipient<Submit>,
) -> Result<Account, OrderError> {
    let builder = Account::builder_with_http(Box::new(AcmeHttp::new()?));
    let stored = account_data(view);
    let field = |name: &str| Some(stored.get(name)?.0.as_slice());
    if field("server") == Some(options.server.as_bytes())
        && let Some(credentials) = field("credentials")
        && let Ok(credentials) = serde_json::from_slice::<AccountCredentials>(credentials)
    {
        return Ok(builder.from_credentials(credentials).await?);
    }
    let contact = format!("mailto:{}", options.email);
    let new_account = NewAccount {
        contact: &[&contact],
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let created = builder.create(&new_account, options.server.clone(), None);
    let (account, credentials) = created.await?;
    let credentials = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
    let first_server = first_server(view).unwrap_or_else(|| options.server.clone());
    let string_data = json!({"server": options.server, FIRST_SERVER_KEY: first_server, "credentials": credentials});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": ACCOUNT_SECRET}, "stringData": string_data,
    });
    let record = view.get(&format!("secrets/{NAMESPACE}/{ACCOUNT_SECRET}"));
    let request = if record.is_some() {
        patch(
            "secrets",
            &ObjectKey::new(NAMESPACE, ACCOUNT_SECRET),
            secret,
        )
    } else {
        WRITER.create(ResourceName::new("", "v1", "secrets"), NAMESPACE, secret)
    };
    write(submit, request).await.map_err(OrderError::Store)?;
    Ok(account)
}
