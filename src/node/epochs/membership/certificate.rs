//! Gets a certificate for a worker, which is a node that does not have the cluster's secret. The worker sends its join
//! token to a member, over a connection on which only the member is authenticated.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use kagero_interfaces::Env;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_interfaces::tls::{TlsNetwork, WorkerCredentials};
use kagero_protocol::dial::dial;
use kagero_protocol::wire::{Answer, Call, FromDialler, FromListener};
use kagero_protocol::workers::{CertificateRequest, IssuedCertificate};
use kagero_trust::{ChainAndKey, JoinRequest, JoinToken, WorkerKey};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::joiner::apis::FindReplicas;

/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before the members are asked again, after none of them has answered.
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before a failed renewal is retried. The old certificate is still valid for many hours.
const RENEW_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Gets a worker's first certificate, and renews the certificate periodically.
pub struct CertificateRenewer {
    token: JoinToken,
    join_request: JoinRequest,
    seeds: Vec<String>,
    network: Rc<TlsNetwork>,
    entropy: Entropy,
    /// The delay until the next attempt to renew the certificate.
    renew_after: Duration,
}

/// Why a worker cannot join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The certificate in the token cannot be used.
    #[error("--token: {0}")]
    Token(std::io::Error),
    /// A member rejected the token, for this reason.
    #[error("the cluster refuses this node: {0}")]
    Refused(String),
}

impl CertificateRenewer {
    /// Asks the seeds (the nodes in `--seeds`) until a seed issues a certificate for the token. Then enables TLS on all
    /// the node's connections.
    pub async fn join(
        env: &mut Env,
        token: JoinToken,
        join_request: JoinRequest,
        seeds: Vec<String>,
    ) -> Result<Self, JoinError> {
        let credentials = WorkerCredentials {
            own: None,
            authorities: vec![token.authority.clone()],
        };
        let (clock, entropy) = (env.clock.clone(), env.entropy.clone());
        let network =
            TlsNetwork::for_worker(env.network.clone(), &credentials, clock, entropy.clone());
        let mut renewer = Self {
            token,
            join_request,
            seeds,
            network: Rc::new(network.map_err(JoinError::Token)?),
            entropy,
            renew_after: Duration::ZERO,
        };
        let mut last_reason = String::new();
        loop {
            let seeds = renewer.seeds.clone();
            match renewer.obtain_certificate(&seeds).await {
                Ok(()) => break,
                Err(CertificateError::Refused(reason)) => {
                    return Err(JoinError::Refused(reason));
                }
                Err(CertificateError::Temporary(reason)) if reason != last_reason => {
                    warn!(reason, "no member gives this node a certificate yet");
                    last_reason = reason;
                }
                Err(CertificateError::Temporary(_)) => {}
            }
            sleep(JOIN_RETRY_DELAY).await;
        }
        info!("joins as a worker, without the cluster's secret");
        env.network = renewer.network.clone();
        Ok(renewer)
    }

    /// Asks these members in turn until a member issues a certificate. Then installs the certificate.
    async fn obtain_certificate(&mut self, members: &[String]) -> Result<(), CertificateError> {
        let key = WorkerKey::new(self.entropy.bytes());
        let mut last_error = CertificateError::Temporary("no member is known".to_owned());
        for address in members {
            let request = CertificateRequest {
                token: self.token.text.clone(),
                join_request: self.join_request.clone(),
                public_key: key.public.clone().into(),
            };
            match get_certificate(&*self.network, address, request).await {
                Ok(issued) => return self.install(key, issued),
                Err(refused @ CertificateError::Refused(_)) => return Err(refused),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn install(
        &mut self,
        key: WorkerKey,
        issued: IssuedCertificate,
    ) -> Result<(), CertificateError> {
        let credentials = WorkerCredentials {
            own: Some(ChainAndKey {
                chain: issued.chain.iter().map(|der| der.to_vec()).collect(),
                key: key.private,
            }),
            authorities: issued.authorities.iter().map(|der| der.to_vec()).collect(),
        };
        let renewed = self.network.renew(&credentials);
        renewed.map_err(|error| CertificateError::Temporary(error.to_string()))?;
        self.renew_after = Duration::from_secs(issued.renew_after_seconds);
        Ok(())
    }

    /// Renews the certificate periodically until the node stops. `member_finder` returns the current members'
    /// addresses.
    pub fn spawn_renewal(self, member_finder: Recipient<FindReplicas>) {
        self.spawn_watched_renewal(member_finder, Rc::default());
    }

    /// Like [`Self::spawn_renewal`]. `failure` says why the last attempt has failed.
    #[doc(hidden)]
    pub fn spawn_watched_renewal(
        mut self,
        member_finder: Recipient<FindReplicas>,
        failure: Rc<RefCell<Option<String>>>,
    ) {
        kagero_interfaces::task::spawn(async move {
            loop {
                sleep(self.renew_after).await;
                // Ask the current members first, because the seeds may be gone. No answer means that this node is
                // stopping.
                let mut members = member_finder.send(FindReplicas).await.unwrap_or_default();
                members.extend(self.seeds.iter().cloned());
                let result = self.obtain_certificate(&members).await;
                failure.replace(result.as_ref().err().map(ToString::to_string));
                if let Err(reason) = result {
                    warn!(%reason, "this node's certificate was not renewed");
                    self.renew_after = RENEW_RETRY_DELAY;
                }
            }
        });
    }
}

/// Why a member issued no certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The token was rejected permanently.
    #[error("{0}")]
    Refused(String),
    /// A temporary failure. A retry with this member or another one may succeed.
    #[error("{0}")]
    Temporary(String),
}

/// Requests a certificate from the member at this address.
pub async fn get_certificate(
    network: &dyn Network,
    address: &str,
    request: CertificateRequest,
) -> Result<IssuedCertificate, CertificateError> {
    let temporary_error =
        |reason: String| CertificateError::Temporary(format!("{address}: {reason}"));
    let request_task = async {
        let dialled = dial(network, address, None).await;
        let (outbox, mut inbox) = dialled.map_err(|error| temporary_error(error.to_string()))?;
        let call = Call::GetCertificate(Box::new(request));
        let sent = outbox.send(&FromDialler::Call { id: 1, call });
        sent.map_err(|error| temporary_error(error.to_string()))?;
        match inbox.next().await {
            Some(Ok(FromListener::Answer {
                answer: Ok(Answer::Certificate(issued)),
                ..
            })) => Ok(issued),
            Some(Ok(FromListener::Answer {
                answer: Err(status),
                ..
            })) if status.code == 403 => Err(CertificateError::Refused(status.message)),
            Some(Ok(FromListener::Answer {
                answer: Err(status),
                ..
            })) => Err(temporary_error(status.message)),
            Some(Err(error)) => Err(temporary_error(error.to_string())),
            Some(Ok(_)) | None => Err(temporary_error("the member gave no answer".to_owned())),
        }
    };
    let timed_out = |_| {
        Err(temporary_error(
            "the member did not answer in time".to_owned(),
        ))
    };
    timeout(ANSWER_TIMEOUT, request_task)
        .await
        .unwrap_or_else(timed_out)
}
