//! Conversion webhooks: an operator's server converts custom objects between the versions of their
//! CustomResourceDefinition.
//!
//! A stored object keeps its version until it is written again. Reading it in another version has three steps:
//!
//! 1. Send the conversion [request] to the webhook.
//! 2. Cache the answer with [`Resource::cache_conversions`].
//! 3. Call [`Resource::convert_for_client`], which uses the cached answer.
//!
//! [request]: Resource::conversion_request

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Resource, coerce};
use crate::external_calls::{Answer, Question, Server};
use crate::schema::document;
use crate::schema::json::{copy_field, hash, items, non_empty_str, remove};

/// How long a conversion may take, as in Kubernetes.
const TIMEOUT_SECONDS: u32 = 30;

/// `spec.conversion` with the strategy `Webhook`.
#[derive(Debug)]
pub(super) struct ConversionWebhook {
    server: Server,
    /// The version of `ConversionReview` that the webhook understands.
    review_version: &'static str,
}

impl ConversionWebhook {
    /// Parses `spec.conversion`; `None` if its strategy is not `Webhook`.
    pub(super) fn read(conversion: &Value) -> Option<Self> {
        let webhook = &conversion["webhook"];
        let mut versions = items(&webhook["conversionReviewVersions"]).iter();
        (conversion["strategy"] == "Webhook").then(|| Self {
            server: Server::from_client_config(&webhook["clientConfig"]),
            review_version: if versions.any(|version| version == "v1") {
                "v1"
            } else {
                "v1beta1"
            },
        })
    }
}

/// The objects that were converted for one API request, by the hash of the original object. All clones of a
/// [`Resource`] share this map.
#[derive(Clone, Debug, Default)]
pub(super) struct ConversionCache(Arc<Mutex<BTreeMap<u64, Bytes>>>);

impl ConversionCache {
    fn with_lock<T>(&self, action: impl FnOnce(&mut BTreeMap<u64, Bytes>) -> T) -> T {
        action(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Hashes an object without its `resourceVersion`, because stored objects do not have that field.
fn content_hash(object: &Value) -> u64 {
    let mut object = object.clone();
    remove(&mut object["metadata"], "resourceVersion");
    let mut hasher = DefaultHasher::new();
    hash(&object, &mut hasher);
    hasher.finish()
}

/// The `apiVersion` of an object. Reading only this field needs no memory for the other fields.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TypeMeta {
    api_version: String,
}

impl Resource {
    /// Whether the definition has a conversion webhook.
    pub fn has_conversion_webhook(&self) -> bool {
        self.definition.conversion_webhook.is_some()
    }

    /// Whether the webhook must convert a stored object before clients of this version can see it.
    pub fn needs_conversion(&self, stored: &[u8]) -> bool {
        let is_in_this_version =
            |object: TypeMeta| object.api_version == self.api_version(self.version_index);
        self.has_conversion_webhook()
            && !serde_json::from_slice::<TypeMeta>(stored).is_ok_and(is_in_this_version)
    }

    /// Switches this resource to the `apiVersion` of `object`. Uses the storage version if the definition does not have
    /// the object's version.
    pub(crate) fn in_version_of(mut self, object: &Value) -> Self {
        let mut versions = self.definition.versions.iter();
        let index = versions.position(|version| {
            object["apiVersion"] == format!("{}/{}", self.definition.group, version.name)
        });
        self.version_index = index.unwrap_or_else(|| self.definition.storage_index());
        self
    }

    /// The apiVersion in which the objects of this resource are stored.
    pub(crate) fn storage_version(&self) -> String {
        self.api_version(self.definition.storage_index())
    }

    /// Builds the request that asks the webhook to convert these objects; `None` if there is no webhook.
    ///
    /// `api_version` is the target version; by default it is the version of this resource. `id` identifies the request
    /// within Kagero. `uid` is sent to the webhook, which must repeat it in its answer.
    pub fn conversion_request(
        &self,
        objects: &[Value],
        api_version: Option<&str>,
        (id, uid): (u64, &str),
    ) -> Option<Question> {
        let conversion_webhook = self.definition.conversion_webhook.as_ref()?;
        let resource_api_version = self.api_version(self.version_index);
        Some(Question {
            id,
            server: conversion_webhook.server.clone(),
            body: json!({
                "apiVersion": format!("apiextensions.k8s.io/{}", conversion_webhook.review_version),
                "kind": "ConversionReview",
                "request": {
                    "uid": uid,
                    "desiredAPIVersion": api_version.unwrap_or(&resource_api_version),
                    "objects": objects,
                },
            }),
            timeout_seconds: TIMEOUT_SECONDS,
        })
    }

    /// Caches the converted objects from the webhook's answer. Returns their total length as JSON, in bytes.
    ///
    /// # Errors
    /// The answer is a failure, or does not match the request.
    pub fn cache_conversions(
        &self,
        objects: &[Value],
        uid: &str,
        answer: &Answer,
    ) -> Result<usize, String> {
        let resource_api_version = self.api_version(self.version_index);
        let encode = |object: Value| Bytes::from(object.to_string());
        let texts = self.read_answer(objects, &resource_api_version, uid, answer, encode)?;
        let bytes: usize = texts.iter().map(Bytes::len).sum();
        // Hash before locking, because the `api` lane takes the lock too.
        let entries: Vec<_> = objects.iter().map(content_hash).zip(texts).collect();
        self.conversions
            .with_lock(|conversions| conversions.extend(entries));
        Ok(bytes)
    }

    /// Forgets all objects that were converted.
    pub fn clear_conversions(&self) {
        self.conversions.with_lock(BTreeMap::clear);
    }

    /// Extracts the converted objects from the webhook's answer. Within `metadata`, only changes of labels and
    /// annotations are kept. Each object passes through `finish` before the next object is copied.
    pub(crate) fn read_answer<T>(
        &self,
        objects: &[Value],
        api_version: &str,
        uid: &str,
        answer: &Answer,
        finish: impl Fn(Value) -> T,
    ) -> Result<Vec<T>, String> {
        let kind = &self.definition.kind;
        let failure = |why: &str| {
            let from = objects.first().and_then(|it| it["apiVersion"].as_str());
            let from_version = from.unwrap_or_default();
            format!("conversion webhook for {from_version}, Kind={kind} failed: {why}")
        };
        let review = answer.as_ref().map_err(|why| failure(why))?;
        let response = &review["response"];
        if response["uid"] != uid {
            return Err(failure(&format!("expected response.uid={uid:?}")));
        }
        if response["result"]["status"] != "Success" {
            let why = non_empty_str(&response["result"]["message"]);
            return Err(failure(why.unwrap_or("it gives no reason")));
        }
        let converted = response["convertedObjects"].as_array();
        let converted = converted.map_or(&[][..], Vec::as_slice);
        let is_same_object = |(original, conversion): (&Value, &Value)| {
            let is_field_equal =
                |field: &str| original["metadata"][field] == conversion["metadata"][field];
            conversion["apiVersion"] == api_version
                && conversion["kind"] == original["kind"]
                && is_field_equal("name")
                && is_field_equal("namespace")
                && is_field_equal("uid")
        };
        if converted.len() != objects.len() || !objects.iter().zip(converted).all(is_same_object) {
            let why = "it returned other objects than it was asked to convert";
            return Err(failure(why));
        }
        let pairs = objects.iter().zip(converted);
        let objects_with_metadata = pairs.map(|(original, conversion)| {
            let mut object = conversion.clone();
            // Check the size limits, but include only the metadata that the webhook may change. With all its metadata,
            // even a valid stored object may exceed the limits.
            object["metadata"] = json!({});
            for field in ["labels", "annotations"] {
                copy_field(&mut object["metadata"], &conversion["metadata"], field);
            }
            document::check(&object).map_err(|exceeded| failure(&exceeded.to_string()))?;
            object["metadata"] = original["metadata"].clone();
            for field in ["labels", "annotations"] {
                copy_field(&mut object["metadata"], &conversion["metadata"], field);
            }
            Ok(finish(object))
        });
        objects_with_metadata.collect()
    }

    /// If the object's version is not the version of this resource, replaces the object by its cached conversion. Then
    /// normalises the object.
    pub(super) fn apply_cached_conversion(&self, object: &mut Value) {
        if object["apiVersion"] != self.api_version(self.version_index) {
            let cached = self
                .conversions
                .with_lock(|conversions| conversions.get(&content_hash(object)).cloned());
            let converted = cached.and_then(|text| serde_json::from_slice::<Value>(&text).ok());
            // If there is no conversion, the object stays unchanged and keeps its old apiVersion.
            let Some(mut converted) = converted else {
                return;
            };
            let revision = object["metadata"]["resourceVersion"].take();
            if !revision.is_null() {
                converted["metadata"]["resourceVersion"] = revision;
            }
            *object = converted;
        }
        self.normalize_converted(object);
    }

    /// Brings a converted object into its normal form.
    pub(crate) fn normalize_converted(&self, object: &mut Value) {
        coerce::prune_root(object, self.schema());
        coerce::set_defaults(object, self.schema());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::custom::Definition;

    fn resource() -> Resource {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version = |name: &str, storage: bool| json!({"name": name, "served": true, "storage": storage, "schema": schema});
        let conversion = json!({"strategy": "Webhook", "webhook": {
            "clientConfig": {"url": "https://a/b"}, "conversionReviewVersions": ["v1"]}});
        let source = json!({"metadata": {}, "spec": {
            "group": "a.com", "names": {"kind": "A", "plural": "as"}, "scope": "Cluster", "conversion": conversion,
            "versions": [version("v1", true), version("v2", false)],
        }});
        Resource {
            definition: Arc::new(Definition::read(&source.to_string().into()).unwrap()),
            version_index: 1,
            conversions: ConversionCache::default(),
        }
    }

    #[test]
    fn a_client_gets_the_object_that_the_webhook_converted() {
        let resource = resource();
        let object = |version: &str| json!({"apiVersion": version, "kind": "A", "metadata": {"name": "x", "uid": "u"}});
        let stored = object("a.com/v1");
        assert!(resource.needs_conversion(stored.to_string().as_bytes()));
        assert!(!resource.needs_conversion(object("a.com/v2").to_string().as_bytes()));
        let request = resource
            .conversion_request(std::slice::from_ref(&stored), None, (1, "q"))
            .unwrap();
        assert_eq!(request.body["request"]["desiredAPIVersion"], "a.com/v2");
        let mut converted = object("a.com/v2");
        converted["metadata"]["finalizers"] = json!(["made-up"]);
        converted["metadata"]["labels"] = json!({"a": "b"});
        let answer = |object: &Value| {
            let response =
                json!({"uid": "q", "result": {"status": "Success"}, "convertedObjects": [object]});
            Ok(json!({ "response": response }))
        };
        let objects = [stored.clone()];
        let mut with_wrong_uid = converted.clone();
        with_wrong_uid["metadata"]["uid"] = json!("v");
        resource
            .cache_conversions(&objects, "q", &answer(&with_wrong_uid))
            .unwrap_err();
        resource
            .cache_conversions(&objects, "other", &answer(&converted))
            .unwrap_err();
        let cached_bytes = resource
            .cache_conversions(&objects, "q", &answer(&converted))
            .unwrap();
        assert!(cached_bytes > stored.to_string().len());
        let mut client_object = stored;
        client_object["metadata"]["resourceVersion"] = json!("7");
        resource.convert_for_client(&mut client_object);
        let metadata =
            json!({"name": "x", "uid": "u", "labels": {"a": "b"}, "resourceVersion": "7"});
        assert_eq!(
            (&client_object["apiVersion"], &client_object["metadata"]),
            (&json!("a.com/v2"), &metadata)
        );
    }

    #[test]
    fn a_converted_object_that_exceeds_the_size_limits_is_refused() {
        let stored = json!({"apiVersion": "a.com/v1", "kind": "A", "metadata": {"name": "x"}});
        let mut converted = stored.clone();
        converted["apiVersion"] = json!("a.com/v2");
        converted["spec"] = json!(vec![0; crate::limits::VALUES_MAX]);
        let response =
            json!({"uid": "q", "result": {"status": "Success"}, "convertedObjects": [converted]});
        let answer = Ok(json!({ "response": response }));
        let error = resource().cache_conversions(&[stored], "q", &answer);
        assert!(error.unwrap_err().contains("Too many"));
    }
}
