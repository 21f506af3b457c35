//! Content negotiation: selects the format of a response from the `Accept` header.
//!
//! Objects are served as JSON or YAML. A client that accepts only protobuf gets JSON: Go's clients choose their decoder
//! by the response's content type. Weights (`q=`) are ignored, as in Kubernetes; the first media type in the header that
//! can be served is used.

use kagero_resource::Status;
use kagero_resource::limits::ACCEPT_BYTES_MAX;
use kagero_resource::schema::protobuf;

use crate::response::{failure, yaml};

/// The form in which a response shows an object or a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The stored object.
    Object,
    /// A `Table` of `meta.k8s.io`.
    Table,
    /// A `PartialObjectMetadata` of `meta.k8s.io`, or its list.
    PartialMetadata,
}

/// How a response is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Format {
    pub(crate) form: Form,
    /// The `apiVersion` of a `Table` or a `PartialObjectMetadata`.
    pub(crate) meta_version: &'static str,
    pub(crate) is_yaml: bool,
}

impl Format {
    /// The stored object, as JSON.
    const PLAIN: Self = Self {
        form: Form::Object,
        meta_version: "meta.k8s.io/v1",
        is_yaml: false,
    };
}

/// The form of the responses at `/api` and `/apis`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiscoveryForm {
    /// `APIVersions` or `APIGroupList`.
    Legacy,
    /// `APIGroupDiscoveryList` of this version of `apidiscovery.k8s.io`.
    Aggregated(&'static str),
}

/// One of the comma-separated parts of an `Accept` header, such as `application/json;as=Table;g=meta.k8s.io;v=v1`. The
/// parameters `as`, `g` and `v` name the kind, group and version that the client wants.
struct Clause<'a> {
    media_type: &'a str,
    parameters: Vec<(&'a str, &'a str)>,
}

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let parameters = parts.filter_map(|part| part.split_once('=')).collect();
        Self {
            media_type,
            parameters,
        }
    }

    fn is_json(&self) -> bool {
        ["application/json", "application/*", "*/*"].contains(&self.media_type)
    }

    fn parameter(&self, name: &str) -> &'a str {
        let found = self.parameters.iter().find(|(key, _)| *key == name);
        found.map_or("", |(_, value)| value)
    }

    /// The format that the clause asks for; `None` if its parameters name an unknown form.
    fn format(&self) -> Option<Format> {
        let is_yaml = self.media_type == yaml::CONTENT_TYPE;
        let form = match self.parameter("as") {
            "" => {
                return Some(Format {
                    is_yaml,
                    ..Format::PLAIN
                });
            }
            "Table" => Form::Table,
            "PartialObjectMetadata" | "PartialObjectMetadataList" => Form::PartialMetadata,
            _ => return None,
        };
        let meta_version = match (self.parameter("g"), self.parameter("v")) {
            ("meta.k8s.io", "v1") => "meta.k8s.io/v1",
            ("meta.k8s.io", "v1beta1") => "meta.k8s.io/v1beta1",
            _ => return None,
        };
        Some(Format {
            form,
            meta_version,
            is_yaml,
        })
    }
}

fn clauses(accept: &str) -> Result<impl Iterator<Item = Clause<'_>>, Status> {
    if accept.len() > ACCEPT_BYTES_MAX {
        return Err(Status::bad_request(format!(
            "Accept: Too long: may have at most {ACCEPT_BYTES_MAX} bytes"
        )));
    }
    Ok(accept.split(',').map(Clause::parse))
}

/// Selects the format of a response with one object.
pub(crate) fn form(accept: &str) -> Result<Format, Status> {
    choose(accept, |_| true)
}

/// Selects the format of a list.
pub(crate) fn list_form(accept: &str) -> Result<Format, Status> {
    choose(accept, |clause| {
        clause.parameter("as") != "PartialObjectMetadata"
    })
}

/// Selects the format of a watch, whose events are lines of JSON.
pub(crate) fn watch_form(accept: &str) -> Result<Format, Status> {
    choose(accept, |clause| clause.media_type != yaml::CONTENT_TYPE)
}

/// Checks that a client accepts the whole object. Objects that are never stored, such as reviews, are only served in
/// this form.
pub(crate) fn require_json(accept: &str) -> Result<(), Status> {
    choose(accept, |clause| clause.parameter("as").is_empty()).map(drop)
}

/// The format of the first clause that `fits` the response. Protobuf counts last.
fn choose(accept: &str, fits: fn(&Clause<'_>) -> bool) -> Result<Format, Status> {
    if accept.trim().is_empty() {
        return Ok(Format::PLAIN);
    }
    let texts = clauses(accept)?.filter(|c| c.is_json() || c.media_type == yaml::CONTENT_TYPE);
    let binaries = clauses(accept)?.filter(|c| c.media_type == protobuf::CONTENT_TYPE);
    let mut candidates = texts.chain(binaries).filter(fits);
    let format = candidates.find_map(|clause| clause.format());
    format.ok_or_else(failure::not_acceptable)
}

/// Selects the form of the responses at `/api` and `/apis`.
pub(crate) fn discovery(accept: &str) -> Result<DiscoveryForm, Status> {
    if accept.trim().is_empty() {
        return Ok(DiscoveryForm::Legacy);
    }
    clauses(accept)?
        .filter(Clause::is_json)
        .find_map(
            |clause| match (clause.parameter("as"), clause.parameter("v")) {
                ("", _) => Some(DiscoveryForm::Legacy),
                ("APIGroupDiscoveryList", "v2") => Some(DiscoveryForm::Aggregated("v2")),
                ("APIGroupDiscoveryList", "v2beta1") => Some(DiscoveryForm::Aggregated("v2beta1")),
                _ => None,
            },
        )
        .ok_or_else(failure::not_acceptable)
}

/// Whether a client wants the OpenAPI v2 document in protobuf instead of JSON. The protobuf media type has two names.
pub(crate) fn wants_openapi_protobuf(accept: &str) -> Result<bool, Status> {
    if accept.trim().is_empty() {
        return Ok(false);
    }
    let is_protobuf = |clause: &Clause<'_>| {
        let name = clause
            .media_type
            .strip_prefix("application/com.github.proto-openapi.spec.v2");
        name.is_some_and(|rest| [".v1.0+protobuf", "@v1.0+protobuf"].contains(&rest))
    };
    clauses(accept)?
        .find_map(|clause| (clause.is_json() || is_protobuf(&clause)).then(|| is_protobuf(&clause)))
        .ok_or_else(failure::not_acceptable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_clause_that_can_be_served_is_used() {
        let form = |accept| form(accept).map(|format| format.form);
        let kubectl_header = "application/json;as=Table;v=v1;g=meta.k8s.io,\
                       application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(form(kubectl_header).unwrap(), Form::Table);
        assert_eq!(
            form("application/vnd.kubernetes.protobuf, */*").unwrap(),
            Form::Object
        );
        assert_eq!(
            form("application/json;as=Table;v=v9;g=meta.k8s.io,application/json").unwrap(),
            Form::Object
        );
        let partial_metadata_header =
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        assert_eq!(
            form(partial_metadata_header).unwrap(),
            Form::PartialMetadata
        );
        assert_eq!(form("").unwrap(), Form::Object);
    }

    #[test]
    fn yaml_is_served_except_in_a_watch_and_protobuf_is_answered_with_json() {
        let yaml_first = "application/yaml, application/json";
        assert!(list_form(yaml_first).unwrap().is_yaml);
        assert_eq!(watch_form(yaml_first).unwrap(), Format::PLAIN);
        assert_eq!(watch_form("application/yaml").unwrap_err().code, 406);
        assert_eq!(form(protobuf::CONTENT_TYPE).unwrap(), Format::PLAIN);
    }

    #[test]
    fn unsupported_media_type_is_not_acceptable() {
        assert_eq!(form("application/cbor").unwrap_err().code, 406);
        assert_eq!(discovery("application/yaml").unwrap_err().code, 406);
    }

    #[test]
    fn discovery_is_aggregated_only_when_asked() {
        let beta_header = "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        assert_eq!(
            discovery(beta_header).unwrap(),
            DiscoveryForm::Aggregated("v2beta1")
        );
        assert_eq!(
            discovery("application/json").unwrap(),
            DiscoveryForm::Legacy
        );
    }
}
