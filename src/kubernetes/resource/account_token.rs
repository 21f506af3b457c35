//! ServiceAccount tokens: builds their claims, and checks that a token is still valid.
//!
//! The claims (the token's JSON payload) are the same as in Kubernetes, because programs in pods read them. A token is
//! bound to its ServiceAccount, and often also to a pod. The token becomes invalid when the account or the pod is
//! deleted. The crate `trust` signs the tokens.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_store::View;
use rand::RngCore;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::bound_objects::BoundMetadataCache;
use super::kinds::registry;
use super::rbac::{SERVICE_ACCOUNT_PREFIX, User};
use super::request::{Status, names};

/// The issuer of all tokens, and their default audience: the address of the API inside of pods.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The shortest lifetime of a token in seconds, as in Kubernetes.
pub const LIFETIME_SECONDS_MIN: i64 = 600;
/// The longest lifetime of a token in seconds: 2^32, as in Kubernetes.
pub const LIFETIME_SECONDS_MAX: i64 = 1 << 32;
/// The type of a Secret that holds a token.
pub const TOKEN_SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// The annotation of a token Secret (type [`TOKEN_SECRET_TYPE`]) that names the token's ServiceAccount.
pub const ACCOUNT_NAME_ANNOTATION: &str = "kubernetes.io/service-account.name";
/// The default lifetime of a token, in seconds.
pub const LIFETIME_SECONDS_DEFAULT: i64 = 3_600;
/// The `expirationSeconds` of the token volume that is mounted into every pod. As in Kubernetes, the unusual number
/// marks this volume's token, which gets a longer lifetime than other tokens.
pub const MOUNTED_TOKEN_SECONDS: i64 = 3_607;
const DAY_SECONDS: i64 = 24 * 3_600;
/// How much the clocks of two nodes may differ.
const LEEWAY_SECONDS: i64 = 60;

/// The claims (the payload) of a token. The short field names are those of RFC 7519: audiences, expiry, issued at,
/// issuer, token ID, not before, and subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    aud: Vec<String>,
    /// The expiry time, in seconds since 1970.
    pub exp: i64,
    iat: i64,
    iss: String,
    jti: String,
    #[serde(rename = "kubernetes.io")]
    bound: BoundObjects,
    nbf: i64,
    sub: String,
}

/// The objects that a token is bound to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BoundObjects {
    namespace: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<ObjectRef>,
    serviceaccount: ObjectRef,
}

/// A reference to an object by name and UID. A recreated object has another UID, so the reference does not match it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ObjectRef {
    name: String,
    #[serde(default)]
    uid: String,
}

/// The name and the UID of a stored object. The rest of the object may be large, so it is not decoded.
#[derive(Deserialize)]
struct ObjectIdentity {
    metadata: ObjectRef,
}

/// A request for a token.
#[derive(Clone, Debug, Default)]
pub struct TokenParams {
    /// The audiences of the token; by default [`ISSUER`].
    pub audiences: Vec<String>,
    /// The lifetime of the token.
    pub lifetime_seconds: i64,
    /// The kind, name and UID of the object to which the token is bound. The UID may be empty.
    pub bound: Option<(String, String, String)>,
}

/// Reads an object of the core API group from the store.
fn read_object(view: &View, plural: &str, namespace: &str, name: &str) -> Option<Value> {
    let key = registry::find("", "v1", plural)?.key(Some(namespace), name);
    serde_json::from_slice(&view.get(&key)?.value).ok()
}

/// The string at a JSON pointer, or "" if there is none.
fn text_at<'a>(object: &'a Value, pointer: &str) -> &'a str {
    let text = object.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default()
}

fn object_ref(object: &Value) -> ObjectRef {
    ObjectRef {
        name: text_at(object, "/metadata/name").to_owned(),
        uid: text_at(object, "/metadata/uid").to_owned(),
    }
}

impl Claims {
    /// Builds the claims of a requested token.
    ///
    /// # Errors
    /// 404 if there is no such account or bound object, 400 if the request is invalid.
    pub fn new(
        view: &View,
        (namespace, account): (&str, &str),
        params: TokenParams,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Self, Status> {
        let not_found = |plural: &str, name: &str| {
            let kind = registry::find("", "v1", plural).expect("the kind is in the registry");
            Status::not_found(kind, name)
        };
        let service_account = read_object(view, "serviceaccounts", namespace, account);
        let service_account =
            service_account.ok_or_else(|| not_found("serviceaccounts", account))?;
        if !(LIFETIME_SECONDS_MIN..=LIFETIME_SECONDS_MAX).contains(&params.lifetime_seconds) {
            return Err(Status::bad_request(format!(
                "spec.expirationSeconds: Invalid value: {}: must be from {LIFETIME_SECONDS_MIN} (10 minutes) to {LIFETIME_SECONDS_MAX}",
                params.lifetime_seconds
            )));
        }
        let mut bound = BoundObjects {
            namespace: namespace.to_owned(),
            node: None,
            pod: None,
            secret: None,
            serviceaccount: object_ref(&service_account),
        };
        if let Some((kind, name, uid)) = params.bound {
            let plural = match kind.as_str() {
                "Pod" => "pods",
                "Secret" => "secrets",
                _ => {
                    let message =
                        "spec.boundObjectRef.kind: a token can be bound to a Pod or a Secret";
                    return Err(Status::bad_request(message));
                }
            };
            let object = read_object(view, plural, namespace, &name);
            let object = object.ok_or_else(|| not_found(plural, &name))?;
            let reference = object_ref(&object);
            if !uid.is_empty() && uid != reference.uid {
                let message = format!(
                    "spec.boundObjectRef.uid: {kind} {name:?} has the UID {}",
                    reference.uid
                );
                return Err(Status::bad_request(message));
            }
            if plural == "secrets" {
                bound.secret = Some(reference);
            } else {
                let pod_account = text_at(&object, "/spec/serviceAccountName");
                if pod_account != account {
                    let message = format!(
                        "spec.boundObjectRef: pod {name:?} has the ServiceAccount {pod_account:?}"
                    );
                    return Err(Status::bad_request(message));
                }
                bound.pod = Some(reference);
            }
        }
        Ok(Self::from_parts(
            bound,
            params.audiences,
            params.lifetime_seconds,
            now,
            entropy,
        ))
    }

    fn from_parts(
        bound: BoundObjects,
        mut audiences: Vec<String>,
        seconds: i64,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Self {
        if audiences.is_empty() {
            audiences.push(ISSUER.to_owned());
        }
        let now = now.as_second();
        let account = &bound.serviceaccount.name;
        Self {
            aud: audiences,
            exp: now + seconds,
            iat: now,
            iss: ISSUER.to_owned(),
            jti: names::uid(entropy),
            nbf: now,
            sub: format!("{SERVICE_ACCOUNT_PREFIX}{}:{account}", bound.namespace),
            bound,
        }
    }

    /// All audiences of the token.
    pub fn all_audiences(&self) -> &[String] {
        &self.aud
    }

    /// Returns the `requested` audiences for which the token is valid. An empty `requested` means the API's audience.
    pub fn valid_audiences(&self, requested: &[String]) -> Vec<String> {
        common_audiences(&self.aud, requested)
    }

    /// Checks that the token is still valid, and returns the user that the token identifies.
    ///
    /// # Errors
    /// Returns the reason why the token is invalid.
    pub fn user(
        &self,
        view: &View,
        metadata: &BoundMetadataCache,
        wall_time: Timestamp,
    ) -> Result<User, String> {
        self.check(view, metadata, wall_time)?;
        Ok(self.subject())
    }

    /// Checks that the token is still valid.
    ///
    /// # Errors
    /// Returns the reason why it is not.
    pub fn check(
        &self,
        view: &View,
        metadata: &BoundMetadataCache,
        wall_time: Timestamp,
    ) -> Result<(), String> {
        let now = wall_time.as_second();
        if self.iss != ISSUER {
            return Err("this token has another issuer".to_owned());
        }
        if now > self.exp.saturating_add(LEEWAY_SECONDS) {
            let expiry = Timestamp::from_second(self.exp)
                .map_or_else(|_| String::new(), |expiry| expiry.to_string());
            return Err(format!("this token ended at {expiry}"));
        }
        if now < self.nbf.saturating_sub(LEEWAY_SECONDS) {
            return Err("this token begins in the future: compare the clocks".to_owned());
        }
        self.check_bound_objects(view, metadata, wall_time)
    }

    /// The user that the token names, whether or not the token is valid.
    pub fn subject(&self) -> User {
        let BoundObjects {
            namespace,
            node,
            pod,
            serviceaccount: account,
            ..
        } = &self.bound;
        let mut user = User::service_account(namespace, &account.name);
        user.uid.clone_from(&account.uid);
        let mut add_extra = |key: &str, value: String| {
            let key = format!("authentication.kubernetes.io/{key}");
            user.extra.insert(key, vec![value]);
        };
        add_extra("credential-id", format!("JTI={}", self.jti));
        if let Some(pod) = pod {
            add_extra("pod-name", pod.name.clone());
            add_extra("pod-uid", pod.uid.clone());
        }
        if let Some(node) = node {
            add_extra("node-name", node.name.clone());
        }
        user
    }

    /// Checks that the token's bound objects (account, pod, Secret) still exist.
    ///
    /// As in Kubernetes, an object counts as gone shortly after its `deletionTimestamp`, even if a finalizer still
    /// keeps it. Otherwise the holder of the token could add a finalizer to keep the token valid.
    ///
    /// # Errors
    /// Returns a message that names the object that is gone.
    pub fn check_bound_objects(
        &self,
        view: &View,
        metadata: &BoundMetadataCache,
        now: Timestamp,
    ) -> Result<(), String> {
        let bound = &self.bound;
        let references = [
            (
                "serviceaccounts",
                "ServiceAccount",
                Some(&bound.serviceaccount),
            ),
            ("pods", "pod", bound.pod.as_ref()),
            ("secrets", "Secret", bound.secret.as_ref()),
        ];
        let is_leeway_over =
            |deleted_at: Timestamp| now.as_second() > deleted_at.as_second() + LEEWAY_SECONDS;
        for (plural, kind, reference) in references {
            let Some(reference) = reference else { continue };
            let key = [plural, &bound.namespace, &reference.name].join("/");
            let object = metadata
                .get(view, &key)
                .filter(|object| object.uid == reference.uid);
            if object.is_none_or(|object| object.deletion_timestamp.is_some_and(is_leeway_over)) {
                return Err(format!(
                    "this token ended with its {kind} {:?}, which is gone",
                    reference.name
                ));
            }
        }
        Ok(())
    }
}

/// The tokens that the volumes of a pod ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodTokens {
    /// The bound objects. The account's UID is empty here, because a pod names its account without a UID.
    bound: BoundObjects,
    /// The audience of each token (`None`: the API), and its lifetime in seconds.
    tokens: BTreeSet<(Option<String>, i64)>,
}

/// The key that identifies a token among the tokens of its pod.
pub fn token_key(audience: Option<&str>, seconds: Option<i64>) -> String {
    let seconds = seconds.unwrap_or(LIFETIME_SECONDS_DEFAULT);
    format!("{seconds} {}", audience.unwrap_or_default())
}

impl PodTokens {
    /// Collects the tokens that a scheduled pod asks for; `None` if the pod asks for no token.
    pub fn of(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        let projected = spec.volumes.iter().flatten();
        let projected = projected.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
        let sources = projected.flatten();
        let sources = sources.filter_map(|source| source.service_account_token.as_ref());
        let tokens: BTreeSet<_> = sources
            .map(|token| {
                let audience = token
                    .audience
                    .clone()
                    .filter(|audience| !audience.is_empty());
                (
                    audience,
                    token.expiration_seconds.unwrap_or(LIFETIME_SECONDS_DEFAULT),
                )
            })
            .collect();
        if tokens.is_empty() {
            return None;
        }
        let object_ref = |name: &Option<String>, uid: Option<&String>| {
            Some(ObjectRef {
                name: name.clone()?,
                uid: uid.cloned().unwrap_or_default(),
            })
        };
        let bound = BoundObjects {
            namespace: pod.metadata.namespace.clone()?,
            node: object_ref(&spec.node_name, None),
            pod: Some(object_ref(&pod.metadata.name, pod.metadata.uid.as_ref())?),
            secret: None,
            serviceaccount: object_ref(&spec.service_account_name, None)?,
        };
        Some(Self { bound, tokens })
    }

    /// The number of seconds after which the tokens are renewed: four fifths of the shortest lifetime, at most a day.
    pub fn renewal_seconds(&self) -> i64 {
        let lifetimes = self
            .tokens
            .iter()
            .map(|(audience, seconds)| effective_lifetime(audience.as_ref(), *seconds));
        lifetimes
            .min()
            .map_or(DAY_SECONDS, |shortest| DAY_SECONDS.min(shortest / 5 * 4))
    }

    /// The claims of each token, by its [`token_key`]. `None` if the account does not exist in this view.
    pub fn claims(
        &self,
        view: &View,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Option<Vec<(String, Claims)>> {
        let mut bound = self.bound.clone();
        let kind = registry::find("", "v1", "serviceaccounts")?;
        let key = kind.key(Some(&bound.namespace), &bound.serviceaccount.name);
        let account: ObjectIdentity = serde_json::from_slice(&view.get(&key)?.value).ok()?;
        bound.serviceaccount = account.metadata;
        let tokens = self.tokens.iter().map(|(audience, seconds)| {
            let key = token_key(audience.as_deref(), Some(*seconds));
            let audiences = audience.iter().cloned().collect();
            let lifetime = effective_lifetime(audience.as_ref(), *seconds);
            (
                key,
                Claims::from_parts(bound.clone(), audiences, lifetime, now, entropy),
            )
        });
        Some(tokens.collect())
    }
}

/// The real lifetime of a pod's token, in seconds. Many programs read the default token file only once, so that token
/// is valid for a year, as in Kubernetes. It still becomes invalid when its pod is deleted.
fn effective_lifetime(audience: Option<&String>, seconds: i64) -> i64 {
    if audience.is_none() && seconds == MOUNTED_TOKEN_SECONDS {
        return 365 * DAY_SECONDS;
    }
    seconds.max(LIFETIME_SECONDS_MIN)
}

/// Returns the `requested` audiences that are also in `token_audiences`. An empty `requested` means the API's audience.
pub fn common_audiences(token_audiences: &[String], requested: &[String]) -> Vec<String> {
    let api_audience = [ISSUER.to_owned()];
    let requested = if requested.is_empty() {
        &api_audience
    } else {
        requested
    };
    // Use a set, because both lists may have thousands of entries.
    let token_audience_set: BTreeSet<&String> = token_audiences.iter().collect();
    let common = requested
        .iter()
        .filter(|audience| token_audience_set.contains(audience));
    common.cloned().collect()
}

#[cfg(test)]
mod tests {
    use crate::world::World;
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use serde_json::json;

    use super::*;

    /// A cluster with the ServiceAccount `ci`, and a pod `p` that uses this account and asks for two tokens.
    fn world() -> World {
        let mut world = World::new();
        let meta = json!({"name": "ci", "namespace": "default"});
        world.create("serviceaccounts", json!({ "metadata": meta }));
        let spec = json!({
            "serviceAccountName": "ci", "nodeName": "n1",
            "containers": [{"name": "c", "image": "i:1"}],
            "volumes": [{"name": "t", "projected": {"sources": [
                {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
                {"serviceAccountToken": {"path": "vault", "audience": "vault", "expirationSeconds": 1000}},
            ]}}],
        });
        let meta = json!({"name": "p", "namespace": "default"});
        world.create("pods", json!({"metadata": meta, "spec": spec}));
        world
    }

    #[test]
    fn a_token_is_invalid_after_expiry_or_deletion_of_its_account_or_pod() {
        let mut world = world();
        let (now, mut entropy) = (world.now, StdRng::seed_from_u64(1));
        let params = TokenParams {
            lifetime_seconds: LIFETIME_SECONDS_MIN,
            bound: Some(("Pod".into(), "p".into(), String::new())),
            ..TokenParams::default()
        };
        let claims = Claims::new(&world.view(), ("default", "ci"), params, now, &mut entropy);
        let claims = claims.unwrap();
        let user = claims
            .user(&world.view(), &BoundMetadataCache::default(), now)
            .unwrap();
        assert_eq!(user.name, "system:serviceaccount:default:ci");
        assert_eq!(user.extra["authentication.kubernetes.io/pod-name"], ["p"]);
        let error_after = |world: &World, seconds: i64| {
            let check_time = Timestamp::from_second(now.as_second() + seconds).unwrap();
            claims
                .user(&world.view(), &BoundMetadataCache::default(), check_time)
                .map(drop)
                .unwrap_err()
        };
        // The token expires after 600 s, and is accepted for another 60 s (`LEEWAY_SECONDS`).
        assert!(
            claims
                .user(
                    &world.view(),
                    &BoundMetadataCache::default(),
                    now + jiff::SignedDuration::from_secs(650)
                )
                .is_ok()
        );
        assert!(error_after(&world, 661).contains("ended at"));
        assert!(error_after(&world, -61).contains("clocks"));
        let deletion_fields =
            json!({"deletionTimestamp": now.to_string(), "finalizers": ["a.example/stay"]});
        world.merge("pods/default/p", json!({ "metadata": deletion_fields }));
        assert!(
            claims
                .user(&world.view(), &BoundMetadataCache::default(), now)
                .is_ok()
        );
        assert!(error_after(&world, 61).contains("pod \"p\", which is gone"));
        world.remove("pods/default/p");
        assert!(error_after(&world, 0).contains("pod \"p\", which is gone"));
        world.remove("serviceaccounts/default/ci");
        assert!(error_after(&world, 0).contains("ServiceAccount"));
        let meta = json!({"name": "ci", "namespace": "default"});
        world.create("serviceaccounts", json!({ "metadata": meta }));
        assert!(
            error_after(&world, 0).contains("ServiceAccount"),
            "the token should stay invalid, because the recreated account has another UID"
        );
    }

    #[test]
    fn invalid_token_requests_are_refused() {
        let world = world();
        let status_code = |account: &str, seconds: i64, bound: Option<[&str; 3]>| {
            let bound = bound.map(|[kind, name, uid]| (kind.into(), name.into(), uid.into()));
            let params = TokenParams {
                lifetime_seconds: seconds,
                bound,
                ..TokenParams::default()
            };
            let mut entropy = StdRng::seed_from_u64(1);
            let claims = Claims::new(
                &world.view(),
                ("default", account),
                params,
                world.now,
                &mut entropy,
            );
            claims.map_or_else(|status| status.code, |_| 201)
        };
        assert_eq!(status_code("ci", 600, None), 201);
        assert_eq!(status_code("nobody", 600, None), 404);
        assert_eq!(status_code("ci", 599, None), 400);
        assert_eq!(status_code("ci", 600, Some(["Pod", "q", ""])), 404);
        assert_eq!(status_code("ci", 600, Some(["Pod", "p", "other"])), 400);
        assert_eq!(status_code("ci", 600, Some(["Node", "n1", ""])), 400);
    }

    #[test]
    fn a_pod_has_the_tokens_that_its_volumes_name() {
        let world = world();
        let pod = world.cache.list::<Pod>().next().unwrap().1.clone();
        let tokens = PodTokens::of(&pod).unwrap();
        assert_eq!(tokens.renewal_seconds(), 800);
        let mut entropy = StdRng::seed_from_u64(1);
        let claims = tokens
            .claims(&world.view(), world.now, &mut entropy)
            .unwrap();
        let lifetimes: Vec<_> = claims
            .iter()
            .map(|(key, claims)| (&**key, claims.exp - claims.iat))
            .collect();
        assert_eq!(
            lifetimes,
            [("3607 ", 365 * DAY_SECONDS), ("1000 vault", 1_000)]
        );
        let (_, vault) = &claims[1];
        assert_eq!(vault.valid_audiences(&["vault".to_owned()]), ["vault"]);
        assert!(
            vault.valid_audiences(&[]).is_empty(),
            "the vault token should not be valid for the API"
        );
        for (_, claims) in &claims {
            assert!(
                claims
                    .user(&world.view(), &BoundMetadataCache::default(), world.now)
                    .is_ok()
            );
        }
    }
}
