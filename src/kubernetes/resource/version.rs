//! The version of Kubernetes whose API Kagero serves, and the version that a cluster reports.

use std::fmt;
use std::str::FromStr;

use k8s_openapi::api::networking::v1::ServiceCIDR;
use kagero_store::View;

use crate::cache::storage::annotation;
use crate::plan::codec::locate;
use crate::{Cache, ObjectKey};

/// Kagero serves the API of Kubernetes 1.x, where x is this number.
pub const KUBERNETES_MINOR: u32 = 37;

/// The version of Kubernetes that a cluster reports, such as `1.37`. Apart from the default tolerations, it changes nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedVersion {
    minor: u32,
}

impl ReportedVersion {
    /// The name of the ServiceCIDR that holds the version, because each cluster has it from the start.
    pub const HOLDER: &str = "kubernetes";
    /// Its annotation with the version.
    pub const ANNOTATION: &str = "kagero.dev/kubernetes-version";
    /// What the releases without the annotation reported.
    pub const OLDEST: Self = Self { minor: 33 };
    /// What a new cluster reports.
    pub const NEWEST: Self = Self {
        minor: KUBERNETES_MINOR,
    };

    /// The version of a cluster whose holder has this annotation.
    pub fn of_annotation(text: Option<&str>) -> Self {
        let version = text.and_then(|text| text.parse().ok());
        version.unwrap_or(Self::OLDEST)
    }

    /// The version of the cluster with this state.
    pub fn in_view(view: &View) -> Self {
        let key = format!("servicecidrs.networking.k8s.io//{}", Self::HOLDER);
        view.get(&key).map_or(Self::NEWEST, |record| {
            let range = locate(
                &record.value,
                &["metadata", "annotations", Self::ANNOTATION],
            );
            let text = range.and_then(|range| serde_json::from_slice(&record.value[range]).ok());
            Self::of_annotation(text)
        })
    }

    /// The version of the cluster with this cache.
    pub fn in_cache(cache: &Cache) -> Self {
        let holder = cache.get::<ServiceCIDR>(&ObjectKey::new("", Self::HOLDER));
        holder.map_or(Self::NEWEST, |holder| {
            Self::of_annotation(annotation(&holder.metadata, Self::ANNOTATION))
        })
    }

    /// The x of 1.x.
    pub fn minor(self) -> u32 {
        self.minor
    }

    /// Kagero's own `version` in the form that Kubernetes' clients expect.
    pub fn git_version(self, version: &str) -> String {
        format!("v{self}.0+kagero.{version}")
    }
}

impl Default for ReportedVersion {
    fn default() -> Self {
        Self::NEWEST
    }
}

impl fmt::Display for ReportedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}", self.minor)
    }
}

impl FromStr for ReportedVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (oldest, newest) = (Self::OLDEST, Self::NEWEST);
        let minor = text.strip_prefix("1.").and_then(|it| it.parse().ok());
        let minor = minor.filter(|minor| (oldest.minor..=newest.minor).contains(minor));
        minor.map(|minor| Self { minor }).ok_or_else(|| {
            format!("must be a version from {oldest} to {newest}, without a third number")
        })
    }
}
