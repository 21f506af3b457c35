//! The secret of every simulated cluster, and the credentials derived from it: users' certificates, a join token, and
//! TLS for nodes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use kagero_epochs::membership::certificate::CertificateRenewer;
use kagero_interfaces::Env;
use kagero_interfaces::network::{Certificate, Network};
use kagero_interfaces::tls::{ServerNames, TlsClient, TlsNetwork};
use kagero_trust::{
    ADMINS, Authorities, CertificateUsage, ClusterSecret, JoinRequest, JoinToken, JoinTokenIssuer,
    LeafSpec, Realm, SERVER_NAME, TokenScope, certificate_pem, key_pem,
};

/// The cluster's secret.
pub(super) static SECRET: LazyLock<ClusterSecret> = LazyLock::new(|| {
    let text = ClusterSecret::generate(std::array::from_fn(|index| index as u8));
    ClusterSecret::parse(&text).expect("a generated secret is valid")
});

/// How long a node waits before it tries to join again. This imitates a supervisor that restarts a rejected process.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// The identity that clients have by default. A scenario may create other users.
pub(crate) fn administrator() -> Certificate {
    Certificate {
        user: "admin".to_owned(),
        groups: vec![ADMINS.to_owned()],
        problem: None,
    }
}

/// Wraps a network in TLS with a user's certificate.
pub(crate) fn user_network(
    network: Rc<dyn Network>,
    name: &str,
    groups: &[String],
) -> Rc<dyn Network> {
    let authorities = Authorities::new(&SECRET, Realm::Api);
    let leaf = LeafSpec {
        user: name,
        groups,
        names: &[],
        addresses: &[],
        usage: CertificateUsage::Client,
        validity_period: None,
    };
    let credential = authorities.issue(&leaf, SECRET.derive(name));
    let credential = credential.expect("scenarios use only valid user names");
    let roots: String = authorities.roots().map(certificate_pem).collect();
    let (certificate, key) = (
        certificate_pem(&credential.chain[0]),
        key_pem(&credential.key),
    );
    let identity = Some((certificate.as_bytes(), key.as_bytes()));
    let tls_network = TlsClient::new(network, roots.as_bytes(), identity, SERVER_NAME);
    Rc::new(
        tls_network
            .expect("newly issued certificates are valid")
            .in_simulated_time(),
    )
}

/// Enables TLS for the connections of a node that has the secret.
pub(crate) fn enable_tls_with_secret(env: &mut Env) -> std::io::Result<()> {
    let (network, names) = (env.network.clone(), ServerNames::default());
    let tls_network = TlsNetwork::new(
        network,
        &SECRET,
        names,
        env.clock.clone(),
        env.entropy.clone(),
    );
    env.network = Rc::new(tls_network?);
    Ok(())
}

/// Enables TLS for a node that has a join token. Retries until the cluster accepts the token. `seeds` are the addresses
/// of the nodes to ask.
pub(crate) async fn enable_tls_with_join_token(
    env: &mut Env,
    node: &str,
    seeds: &[String],
) -> CertificateRenewer {
    let token = JoinTokenIssuer::new(&SECRET).sign(&TokenScope {
        token: "spot".to_owned(),
        nodes: vec!["n*".to_owned()],
        labels: BTreeMap::new(),
        expires_at: None,
    });
    let token = JoinToken::parse(&token).expect("a newly signed token is valid");
    let join_request = JoinRequest {
        node: node.to_owned(),
        labels: BTreeMap::new(),
    };
    loop {
        match CertificateRenewer::join(env, token.clone(), join_request.clone(), seeds.to_vec())
            .await
        {
            Ok(renewer) => return renewer,
            Err(error) => tracing::info!(%error, "the worker starts again"),
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
