//! Reads the annotation that silences problems.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backups::STATE_NAMESPACE;
use kagero_records::problems::{CLUSTER_KIND, Reason, SILENCE};
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::annotation;

use crate::facts::Facts;
use crate::finding::{Finding, object_of};

pub(crate) enum Silence {
    Off,
    On,
    /// The annotation has no effect, and this finding says so.
    Invalid(Box<Finding>),
}

/// `meta` is that of the finding's object. The Namespace `kube-system` stands for the cluster.
pub(crate) fn of(facts: &Facts, meta: Option<&ObjectMeta>, finding: &Finding) -> Silence {
    let namespace = match &*finding.object.kind {
        CLUSTER_KIND => STATE_NAMESPACE,
        _ => &finding.object.namespace,
    };
    let namespace = facts.cache.get::<Namespace>(&ObjectKey::new("", namespace));
    let own = meta.and_then(|meta| annotation(meta, SILENCE));
    let Some((text, object)) = own.map(|text| (text, finding.object.clone())).or_else(|| {
        let text = annotation(&namespace?.metadata, SILENCE)?;
        Some((text, object_of(&**namespace?)))
    }) else {
        return Silence::Off;
    };
    match covers(text.trim(), finding.reason, facts.now) {
        Some(true) => Silence::On,
        Some(false) => Silence::Off,
        None => {
            let summary = format!("{object} is not silenced");
            let complaint = Finding::new(object, Reason::SilenceInvalid, summary)
                .cause(format!("its annotation {SILENCE} is {text:?}"))
                .remedy(
                    "write `true`, a date such as 2027-03-01, or reasons such as `BackupOverdue,VolumeFilling`",
                );
            Silence::Invalid(Box::new(complaint))
        }
    }
}

/// `None` if the text means nothing.
fn covers(text: &str, reason: Reason, now: Timestamp) -> Option<bool> {
    if let Ok(is_on) = text.to_ascii_lowercase().parse() {
        return Some(is_on);
    }
    let midnight = || {
        Some(
            text.parse::<Date>()
                .ok()?
                .to_zoned(TimeZone::UTC)
                .ok()?
                .timestamp(),
        )
    };
    if let Some(until) = text.parse().ok().or_else(midnight) {
        return Some(now < until);
    }
    let named = |word: &str| {
        let mut all = Reason::ALL.iter();
        all.find(|reason| reason.name().eq_ignore_ascii_case(word.trim()))
    };
    let reasons: Option<Vec<_>> = text.split(',').map(named).collect();
    Some(reasons?.contains(&&reason))
}
