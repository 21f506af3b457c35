//! Waits for the certificates of a project's sites, so that the printed addresses work.

use std::time::Duration;

use kagero_client::gate;
use kagero_client::output::print_stderr;
use kagero_records::problems::{Overview, PATH, Problem, Reason};
use serde_json::Value;

use crate::json::{name, text};
use crate::namespace::Namespace;

/// An order that succeeds takes seconds.
const PATIENCE: Duration = Duration::from_secs(60);

/// Only warns of a site without a certificate: its services run, and its DNS name may follow later.
pub async fn wait(namespace: &Namespace, objects: &[Value]) {
    let secured = objects.iter().filter(|it| it["spec"]["tls"].is_array());
    let ingresses: Vec<_> = secured
        .map(|it| (name(it), text(&it["spec"]["rules"][0]["host"])))
        .collect();
    if ingresses.is_empty() {
        return;
    }
    let mut warnings = Vec::new();
    let ask = async || {
        match namespace.client.get(PATH).await {
            // A release without a list of problems, or a user who may not read it.
            Err(error) if matches!(error.code(), Some(403 | 404)) => {
                warnings = vec![format!(
                    "it is not known whether the sites have certificates: {error}"
                )];
            }
            answer => {
                let overview = serde_json::from_value(answer?)?;
                warnings = judge(&overview, &namespace.name, &ingresses)?;
            }
        }
        Ok(())
    };
    if let Err(error) = gate::wait(PATIENCE, ask).await {
        warnings = vec![format!("{error:#}; `kagero status` says how that goes on")];
    }
    for warning in warnings {
        print_stderr(format_args!("warning: {warning}"));
    }
}

/// What is wrong with the certificates of these Ingresses, each with its host. Fails while waiting may change that.
fn judge(
    overview: &Overview,
    namespace: &str,
    ingresses: &[(&str, &str)],
) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for (ingress, host) in ingresses {
        let mut sites = overview.sites.iter();
        let site = sites.find(|it| {
            it.namespace == namespace && it.ingress == *ingress && it.host == *host && it.has_tls
        });
        let Some(site) = site else {
            anyhow::bail!("the cluster has not looked at the Ingress {ingress} yet");
        };
        for (reason, entry) in overview
            .entries()
            .filter(|(_, it)| site.problems.contains(&it.id))
        {
            let Problem {
                summary,
                cause,
                remedy,
                ..
            } = entry;
            match reason {
                Reason::CertificatePending => anyhow::bail!("{summary}: {cause}"),
                Reason::CertificateMissing | Reason::CertificateInvalid => {
                    warnings.push(format!("{summary}: {cause}\n  {remedy}"));
                }
                _ => {}
            }
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_open_order_is_awaited_and_a_failed_one_is_told() {
        let judged = |reason: &str, host: &str| {
            let entry = json!({"id": "1", "object": {"kind": "Ingress", "namespace": "shop", "name": "web"}, "reason": reason,
                "severity": "critical", "since": "2027-01-01T00:00:00Z", "summary": "none", "cause": "why", "remedy": "do"});
            let site = json!({"namespace": "shop", "ingress": "web", "host": "a", "hasTls": true, "problems": ["1"]});
            let overview = serde_json::from_value(json!({"pending": [entry], "sites": [site]}));
            judge(&overview.unwrap(), "shop", &[("web", host)]).ok()
        };
        assert_eq!(judged("CertificatePending", "a"), None);
        assert_eq!(judged("SiteFailing", "unseen"), None);
        assert_eq!(judged("SiteFailing", "a"), Some(vec![]));
        assert_eq!(
            judged("CertificateMissing", "a"),
            Some(vec!["none: why\n  do".to_owned()])
        );
    }
}
