//! Waits for the certificates of a project's sites, so that the printed addresses work.

use std::time::Duration;

use kagero_client::outcome::Outcome;
use kagero_client::wait::{self, Unmet, not_yet};
use kagero_records::problems::{Overview, PATH, Problem, Reason};
use serde_json::Value;

use crate::json::{name, text};
use crate::namespace::Namespace;

/// An order that succeeds takes seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// A site without a certificate is left undone: its services run, but browsers warn its visitors.
pub async fn wait(namespace: &Namespace, objects: &[Value]) -> Outcome {
    let (deadline, mut outcome) = (namespace.deadline.or_after(PATIENCE), Outcome::default());
    for ingress in objects.iter().filter(|it| it["spec"]["tls"].is_array()) {
        let missing = format!("https://{} has no valid certificate", host(ingress));
        match wait::until(deadline, async || ask(namespace, ingress).await).await {
            Ok(None) => {}
            Ok(Some(Problem { cause, remedy, .. })) => outcome.undone(missing, cause, remedy),
            Err(error) => outcome.undone(
                missing,
                error,
                "The services run. `kagero status` says how the order goes on",
            ),
        }
    }
    outcome
}

fn host(ingress: &Value) -> &str {
    text(&ingress["spec"]["rules"][0]["host"])
}

/// Returns why the Ingress gets no certificate, or `None` if it has one.
async fn ask(namespace: &Namespace, ingress: &Value) -> Result<Option<Problem>, Unmet> {
    let secret = text(&ingress["spec"]["tls"][0]["secretName"]);
    let path = namespace.path("api/v1", &format!("secrets/{secret}"));
    let has_secret = match namespace.client.get(&path).await {
        Err(error) if error.code() == Some(404) => false,
        found => found.map(|_| true)?,
    };
    match namespace.client.get(PATH).await {
        // A release without a list of problems, or a user who may not read it.
        Err(error) if matches!(error.code(), Some(403 | 404)) && has_secret => Ok(None),
        Err(error) if matches!(error.code(), Some(403 | 404)) => {
            not_yet(format!("there is no Secret {secret}"))
        }
        answer => {
            let overview = serde_json::from_value(answer?)?;
            judge(&overview, &namespace.name, ingress, has_secret)
        }
    }
}

fn judge(
    overview: &Overview,
    namespace: &str,
    ingress: &Value,
    has_secret: bool,
) -> Result<Option<Problem>, Unmet> {
    let unseen = || {
        not_yet(format!(
            "the cluster has not looked at {} yet",
            host(ingress)
        ))
    };
    let site = overview.sites.iter().find(|it| {
        it.namespace == namespace
            && it.ingress == name(ingress)
            && it.host == host(ingress)
            && it.has_tls
    });
    let Some(site) = site else {
        return unseen();
    };
    for (reason, entry) in overview
        .entries()
        .filter(|it| site.problems.contains(&it.1.id))
    {
        match reason {
            Reason::CertificatePending => return not_yet(&entry.cause),
            // The list is older than the Secret.
            Reason::CertificateMissing if has_secret => return unseen(),
            Reason::CertificateMissing | Reason::CertificateInvalid => {
                return Ok(Some(entry.clone()));
            }
            _ => {}
        }
    }
    if has_secret { Ok(None) } else { unseen() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_open_order_is_awaited_and_a_failed_one_is_told() {
        let judged = |reason: &str, host: &str, has_secret: bool| {
            let entry = json!({"id": "1", "object": {"kind": "Ingress", "namespace": "shop", "name": "web"}, "reason": reason,
                "severity": "critical", "since": "2027-01-01T00:00:00Z", "summary": "none", "cause": "why", "remedy": "do"});
            let site = json!({"namespace": "shop", "ingress": "web", "host": "a", "hasTls": true, "problems": ["1"]});
            let overview = serde_json::from_value(json!({"pending": [entry], "sites": [site]}));
            let ingress = json!({"metadata": {"name": "web"}, "spec": {"rules": [{"host": host}]}});
            match judge(&overview.unwrap(), "shop", &ingress, has_secret) {
                Ok(problem) => problem.map_or("done".to_owned(), |it| it.cause),
                Err(Unmet::NotYet(_)) => "not yet".to_owned(),
                Err(Unmet::Failed(error)) => panic!("{error}"),
            }
        };
        for (reason, host, has_secret, expected) in [
            ("CertificatePending", "a", false, "not yet"),
            ("SiteFailing", "unseen", true, "not yet"),
            ("SiteFailing", "a", true, "done"),
            ("SiteFailing", "a", false, "not yet"),
            ("CertificateMissing", "a", false, "why"),
            ("CertificateMissing", "a", true, "not yet"),
            ("CertificateInvalid", "a", true, "why"),
        ] {
            assert_eq!(judged(reason, host, has_secret), expected, "{reason}");
        }
    }
}
