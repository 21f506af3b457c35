//! [`MetricQuery`]: builds the requests for metrics that autoscalers need from other API servers, and parses the
//! responses. The metrics change all the time, so they are never stored.
//!
//! The metrics come from the API groups `custom.metrics.k8s.io` and `external.metrics.k8s.io`. Programs such as
//! prometheus-adapter and KEDA register these groups as APIServices.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_store::View;
use serde_json::Value;
use url::Url;

use super::discovery::extensions::Extension;
use super::kinds::registry::AnyKind;
use super::request::names;
use super::schema::quantity::Quantity;

/// A metric that an autoscaler needs from another API server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricQuery {
    /// The autoscaler's namespace.
    pub namespace: String,
    /// The metric's name.
    pub metric: String,
    /// A label selector that chooses among the metric's time series; "" selects all series.
    pub selector: String,
    /// What the metric describes.
    pub subject: Subject,
}

/// What a metric describes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The pods that match this label selector. The metric has one value for each pod.
    Pods(String),
    /// One object.
    Object {
        /// Its apiVersion.
        api_version: String,
        /// Its kind.
        kind: String,
        /// Its name.
        name: String,
    },
    /// Something outside of the cluster.
    External,
}

/// A value of a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The name of the object that the value describes; "" if there is none.
    pub object_name: String,
    /// The value in thousandths. A negative value becomes 0, because a number of replicas cannot be negative.
    pub millis: u64,
}

/// The maximum number of values in a response. The values are kept in memory, so their number must be limited.
const READINGS_MAX: usize = 5_000;
/// The values of a metric, or why they are unknown.
pub type Readings = Result<Arc<[Reading]>, String>;
/// The latest results for all metrics that autoscalers need. Cheap to clone.
pub type OutsideMetrics = Arc<BTreeMap<MetricQuery, Readings>>;

impl MetricQuery {
    /// Returns the extension API server that provides the metric, and the URL path (with query string) of the metric.
    pub fn server_and_path(&self, view: &View) -> Result<(Extension, String), String> {
        let (api_type, versions): (_, &[&str]) = match self.subject {
            Subject::External => ("external", &["v1beta1"]),
            _ => ("custom", &["v1beta2", "v1beta1"]),
        };
        let group = format!("{api_type}.metrics.k8s.io");
        let mut servers = versions
            .iter()
            .filter_map(|version| Extension::for_path(view, &format!("/apis/{group}/{version}")));
        let server = servers
            .next()
            .ok_or_else(|| format!("no {api_type} metrics API ({group}) registered"))?;
        if let Some(problem) = names::path_segment_error(&self.metric) {
            return Err(format!("the metric's name {problem}"));
        }
        let subject_segments: Vec<String> = match &self.subject {
            Subject::Pods(_) => vec!["pods".into(), "*".into()],
            Subject::Object { kind, .. } if kind == "Namespace" => vec!["metrics".into()],
            Subject::Object {
                api_version,
                kind,
                name,
            } => {
                let subject_kind = AnyKind::find_by_kind(view, api_version, kind);
                let subject_kind =
                    subject_kind.ok_or_else(|| format!("there is no {kind} of {api_version}"))?;
                vec![subject_kind.info().qualified_plural(), name.clone()]
            }
            Subject::External => Vec::new(),
        };
        // The host is a dummy. Only the URL's path and query are used.
        let mut url = Url::parse("https://metrics").map_err(|error| error.to_string())?;
        if let Ok(mut path) = url.path_segments_mut() {
            let path_prefix = [
                "apis",
                &group,
                &server.version,
                "namespaces",
                &self.namespace,
            ];
            path.extend(path_prefix)
                .extend(subject_segments)
                .push(&self.metric);
        }
        let (label_selector, metric_selector) = match &self.subject {
            Subject::Pods(selector) => (selector.as_str(), self.selector.as_str()),
            Subject::Object { .. } => ("", self.selector.as_str()),
            Subject::External => (self.selector.as_str(), ""),
        };
        for (name, selector) in [
            ("labelSelector", label_selector),
            ("metricLabelSelector", metric_selector),
        ] {
            if !selector.is_empty() {
                url.query_pairs_mut().append_pair(name, selector);
            }
        }
        let query = url.query().map(|query| format!("?{query}"));
        let path_and_query = format!("{}{}", url.path(), query.unwrap_or_default());
        Ok((server, path_and_query))
    }

    /// Parses the server's response, which is a `MetricValueList` or an `ExternalMetricValueList`.
    pub fn parse_response(&self, response: &Value) -> Readings {
        let items = response["items"].as_array();
        let items = items.ok_or("the answer of the metrics API is not a list")?;
        if items.len() > READINGS_MAX {
            return Err(format!(
                "the metrics API returned more than {READINGS_MAX} values"
            ));
        }
        let parse_reading = |item: &Value| {
            let value = item["value"].as_str().unwrap_or_default();
            let value = Quantity::parse(value).map_err(|error| {
                format!("the metrics API sent a value that is no quantity: {error}")
            })?;
            let object_name = item["describedObject"]["name"].as_str();
            Ok(Reading {
                object_name: object_name.unwrap_or_default().to_owned(),
                millis: value.millis(),
            })
        };
        let readings = items
            .iter()
            .map(parse_reading)
            .collect::<Result<Vec<_>, String>>()?;
        match (&self.subject, readings.len()) {
            (_, 0) => Err("the metrics API returned no values".to_owned()),
            (Subject::Object { .. }, count) if count > 1 => Err(format!(
                "the metrics API returned {count} values, but one was expected"
            )),
            _ => Ok(readings.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use serde_json::json;

    use super::*;

    fn query(subject: Subject) -> MetricQuery {
        MetricQuery {
            namespace: "default".to_owned(),
            metric: "requests".to_owned(),
            selector: "verb=GET".to_owned(),
            subject,
        }
    }

    #[test]
    fn the_path_of_a_metric_depends_on_its_subject() {
        let mut world = World::new();
        let path_for = |world: &World, subject: Subject| {
            let found = query(subject).server_and_path(&world.view());
            found.map(|(_, path_and_query)| path_and_query)
        };
        let result_without_api_service = path_for(&world, Subject::External);
        let expected_error = "no external metrics API (external.metrics.k8s.io) registered";
        assert_eq!(result_without_api_service, Err(expected_error.to_owned()));
        for api_type in ["custom", "external"] {
            let group = format!("{api_type}.metrics.k8s.io");
            let service = json!({"namespace": "default", "name": "adapter"});
            let spec = json!({"group": group, "version": "v1beta1", "service": service, "insecureSkipTLSVerify": true,
                "groupPriorityMinimum": 1, "versionPriority": 1});
            let object = json!({"metadata": {"name": format!("v1beta1.{group}")}, "spec": spec});
            world.create("apiservices.apiregistration.k8s.io", object);
        }
        let object = |api_version: &str, kind: &str| Subject::Object {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            name: "web".to_owned(),
        };
        let custom_api_path = "/apis/custom.metrics.k8s.io/v1beta1/namespaces/default";
        let series_query = "metricLabelSelector=verb%3DGET";
        for (subject, expected) in [
            (
                Subject::Pods("app=web".to_owned()),
                format!("{custom_api_path}/pods/*/requests?labelSelector=app%3Dweb&{series_query}"),
            ),
            (
                object("apps/v1", "Deployment"),
                format!("{custom_api_path}/deployments.apps/web/requests?{series_query}"),
            ),
            (
                object("v1", "Service"),
                format!("{custom_api_path}/services/web/requests?{series_query}"),
            ),
            (
                object("v1", "Namespace"),
                format!("{custom_api_path}/metrics/requests?{series_query}"),
            ),
            (
                Subject::External,
                "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/requests?labelSelector=verb%3DGET".to_owned(),
            ),
        ] {
            assert_eq!(path_for(&world, subject), Ok(expected));
        }
        assert!(path_for(&world, object("v1", "UnknownKind")).is_err());
    }

    #[test]
    fn a_response_is_parsed_into_readings() {
        let item =
            |name: &str, value: &str| json!({"describedObject": {"name": name}, "value": value});
        let list = json!({"items": [item("a", "1500m"), item("b", "2")]});
        let reading = |name: &str, millis: u64| Reading {
            object_name: name.to_owned(),
            millis,
        };
        let pods_query = query(Subject::Pods(String::new()));
        assert_eq!(
            pods_query.parse_response(&list),
            Ok([reading("a", 1_500), reading("b", 2_000)].into())
        );
        let object = Subject::Object {
            api_version: "v1".to_owned(),
            kind: "Service".to_owned(),
            name: "web".to_owned(),
        };
        query(object).parse_response(&list).unwrap_err();
        for invalid_response in [
            json!({}),
            json!({"items": []}),
            json!({"items": [{"value": "x"}]}),
        ] {
            pods_query.parse_response(&invalid_response).unwrap_err();
        }
    }
}
