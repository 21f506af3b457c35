//! [`Exact`]: makes one object what it should be. Unlike a server-side apply, it also removes what others have added.
//!
//! The API is the judge: an object is sound if replacing it would change nothing. So defaults and the host's webhooks
//! count as they do for a new object. Other people's labels, annotations and finalizers stay.

use std::collections::BTreeMap;

use kagero_resource::{Status, Verb};
use serde_json::{Map, Value, json};

use crate::objects::{
    CLAIMS, DEPLOYMENTS, Kind, Objects, PRIORITY_CLASSES, SECRETS, SERVICES, STATEFUL_SETS, kind_of,
};
use crate::{digest, name_of};

/// `kubectl rollout restart` sets it in a pod template. To take it back would restart the pods again.
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// What must be done to make an object what it should be.
#[derive(Debug, PartialEq)]
pub enum Need {
    Nothing,
    Creation,
    Update {
        has_new_pods: bool,
    },
    /// It differs in a field that cannot change.
    Replacement,
}

#[derive(Default)]
pub struct Exact {
    /// A digest of what each object should be and was, when it was last sound.
    sound: BTreeMap<(Kind, String), String>,
    /// The last cluster IPs of each Service.
    addresses: BTreeMap<String, Value>,
}

impl Exact {
    /// Finds out what must be done to make `live` what is `wanted`. Writes nothing.
    pub async fn need(
        &mut self,
        place: &Objects<'_>,
        wanted: &Value,
        live: Option<&Value>,
    ) -> Result<Need, Status> {
        let Some(live) = live else {
            return Ok(Need::Creation);
        };
        if self.sound.get(&key(wanted)) == Some(&mark(wanted, live)) {
            return Ok(Need::Nothing);
        }
        let result_of = async |object: Value| {
            let verb = Verb::Update(object);
            let mut request = place.request(kind_of(wanted), Some(name_of(wanted)), verb);
            request.options.dry_run = true;
            let written = place.api.write(request).await;
            written.map(|it| essence(wanted, &it.object))
        };
        let (result, present) = (result_of(update(wanted, live)).await, essence(wanted, live));
        if result.as_ref().ok() != Some(&present) {
            // A new default or webhook would change any object that is written.
            match (result, result_of(live.clone()).await) {
                (Ok(result), Ok(untouched)) if result == untouched => {}
                (Ok(result), _) => {
                    let has_new_pods = result["spec"]["template"] != present["spec"]["template"];
                    return Ok(Need::Update { has_new_pods });
                }
                (Err(status), _) if status.code == 422 && has_fixed_difference(wanted, live) => {
                    return Ok(Need::Replacement);
                }
                // The API takes no write of this object, and so cannot judge it.
                (Err(_), Err(_)) if covers(live, wanted) => return Ok(Need::Nothing),
                (Err(status), _) => return Err(status),
            }
        }
        self.note(wanted, live);
        Ok(Need::Nothing)
    }

    /// Fails with a conflict if the object is no longer `live`.
    pub async fn meet(
        &mut self,
        place: &Objects<'_>,
        wanted: &Value,
        live: Option<&Value>,
        need: &Need,
    ) -> Result<(), Status> {
        let (kind, name) = (kind_of(wanted), name_of(wanted));
        let written = match (need, live) {
            (Need::Nothing, _) => return Ok(()),
            (Need::Update { .. }, Some(live)) => {
                let verb = Verb::Update(update(wanted, live));
                place.write(kind, Some(name), verb).await?
            }
            (_, Some(live)) => {
                place.delete(kind, live).await?;
                self.create(place, wanted).await?
            }
            (_, None) => self.create(place, wanted).await?,
        };
        self.note(wanted, &written);
        Ok(())
    }

    /// A Service gets its former cluster IPs, if they are free.
    async fn create(&self, place: &Objects<'_>, wanted: &Value) -> Result<Value, Status> {
        let (kind, mut object) = (kind_of(wanted), wanted.clone());
        object["metadata"] = metadata(wanted, &json!({"name": name_of(wanted)}));
        let former = self.addresses.get(name_of(wanted));
        if let Some(addresses) = former.filter(|_| kind == SERVICES) {
            let mut object = object.clone();
            if object["spec"]["clusterIP"].is_null() {
                object["spec"]["clusterIP"] = addresses[0].clone();
            }
            object["spec"]["clusterIPs"] = addresses.clone();
            match place.create(kind, object).await {
                Err(status) if status.code == 422 => {}
                result => return result,
            }
        }
        place.create(kind, object).await
    }

    fn note(&mut self, wanted: &Value, live: &Value) {
        self.sound.insert(key(wanted), mark(wanted, live));
        let addresses = &live["spec"]["clusterIPs"];
        if addresses.is_array() {
            self.addresses
                .insert(name_of(live).to_owned(), addresses.clone());
        }
    }
}

fn key(object: &Value) -> (Kind, String) {
    (kind_of(object), name_of(object).to_owned())
}

fn mark(wanted: &Value, live: &Value) -> String {
    digest(&json!([wanted, essence(wanted, live)]))
}

/// The labels and annotations that `wanted` names. A null among them says that the object must not have it.
fn marks(wanted: &Value) -> impl Iterator<Item = (&'static str, &String, &Value)> {
    ["labels", "annotations"].into_iter().flat_map(|field| {
        let entries = wanted["metadata"][field].as_object().into_iter().flatten();
        entries.map(move |(key, value)| (field, key, value))
    })
}

fn metadata(wanted: &Value, live: &Value) -> Value {
    let mut metadata = live.clone();
    for (field, key, value) in marks(wanted) {
        if !value.is_null() {
            metadata[field][key] = value.clone();
        } else if let Some(Value::Object(entries)) = metadata.get_mut(field) {
            entries.remove(key);
        }
    }
    metadata
}

/// What to send in the place of `live`.
fn update(wanted: &Value, live: &Value) -> Value {
    let mut object = wanted.clone();
    object["metadata"] = metadata(wanted, &live["metadata"]);
    // These cannot be taken back, and do no harm.
    let lasting: &[&str] = match kind_of(wanted) {
        CLAIMS => &["spec"],
        SECRETS => &["immutable", "type"],
        _ => &["immutable"],
    };
    for field in lasting {
        if live[field] != false && !live[field].is_null() {
            object[field] = live[field].clone();
        }
    }
    let restart = &live["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT];
    if !restart.is_null() {
        object["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = restart.clone();
    }
    object
}

/// The fields by which an object is compared: all but its status, and of its metadata only the marks of `wanted`.
fn essence(wanted: &Value, object: &Value) -> Value {
    let mut fields: Map<_, _> = object.as_object().cloned().unwrap_or_default();
    fields.remove("status");
    let own = marks(wanted).map(|(field, key, _)| object["metadata"][field][key].clone());
    fields.insert("metadata".to_owned(), own.collect());
    fields.into()
}

fn has_fixed_difference(wanted: &Value, live: &Value) -> bool {
    let differs = |field: &&str| {
        let wanted = &wanted["spec"][field];
        !wanted.is_null() && *wanted != live["spec"][field]
    };
    match kind_of(wanted) {
        DEPLOYMENTS | STATEFUL_SETS => ["selector", "serviceName", "podManagementPolicy"]
            .iter()
            .any(differs),
        SERVICES => differs(&"clusterIP") || live["spec"]["clusterIP"] == "None",
        PRIORITY_CLASSES => wanted["value"] != live["value"],
        _ => live["immutable"] == true && wanted["data"] != live["data"],
    }
}

/// Whether `live` has all that is `wanted`, and no further entry in a list.
fn covers(live: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(key, it)| covers(&live[key], it)),
        Value::Array(entries) => {
            let live = crate::items(live);
            live.len() == entries.len() && live.iter().zip(entries).all(|(a, b)| covers(a, b))
        }
        _ => live == wanted,
    }
}
