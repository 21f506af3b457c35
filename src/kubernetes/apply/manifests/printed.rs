//! [`Printed`]: a tool's output, and the objects in it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rendering::Rendering;
use super::tree::{self, PARSED_BYTES_MAX};
use super::{file, passwords};
use crate::annotations::mark_only_created;
use crate::random::hashes::{self, Proofs};
use crate::target::encode_string_data;
use crate::{Object, text};

/// Where a chart puts the checksums that replace its pods.
const POD_ANNOTATIONS: &str = "/spec/template/metadata/annotations";

/// What the runs of one rendering have printed. It may hold secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Printed {
    /// What is applied.
    pub(super) first: String,
    /// A second run, if it differs. That shows what a chart draws at random.
    pub(super) second: Option<String>,
    /// The objects that `lookup` has found.
    pub(super) seen: Vec<Value>,
    /// If there are any, a run in which it finds nothing. That shows what the chart has once drawn.
    pub(super) blind: Option<String>,
    /// Whether `lookup` could find nothing: in a Kustomization, or with an image that cannot serve it.
    #[serde(default)]
    pub(super) lacks_lookup: bool,
    /// See [`Self::with_proofs`].
    #[serde(default)]
    pub(super) hashes: Proofs,
}

impl Printed {
    /// Finds out which hashes have a fixed password, and whether those in the folder's `own` objects fit it. That may take
    /// seconds.
    pub(crate) fn with_proofs(mut self, rendering: &Rendering, own: &[Value]) -> Self {
        let read = |run: &str| parse(run, &mut { PARSED_BYTES_MAX }).ok();
        // An output that cannot be parsed fails its folder in `objects`.
        let second = self.second.as_deref().and_then(read);
        let Some((second, first)) = second.and_then(|it| Some((it, read(&self.first)?))) else {
            return self;
        };
        let mut found = Vec::new();
        for (index, value) in first.iter().enumerate() {
            let live = in_cluster(own, value).unwrap_or(&Value::Null);
            found.extend(hashes::in_object(
                value,
                in_other_run(&second, index, value),
                live,
            ));
        }
        if !found.is_empty() {
            let passwords = passwords::candidates(rendering, first.iter().chain(&self.seen));
            self.hashes = Proofs::find(found, passwords);
        }
        self
    }

    /// Whether both differ only in lines that one of them draws at random.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let runs = [self, other].map(|it| [&it.first, it.second.as_ref().unwrap_or(&it.first)]);
        let [[a, a2], [b, b2]] = runs.map(|it| it.map(|run| run.lines().collect::<Vec<_>>()));
        [&a2, &b, &b2].iter().all(|it| it.len() == a.len())
            && self.hashes.is_like(&other.hashes)
            && (0..a.len()).all(|at| a[at] == b[at] || a[at] != a2[at] || b[at] != b2[at])
    }

    /// The objects of the first run. Each knows in which values it differs from the others.
    pub(super) fn objects(
        &self,
        origin: &str,
        bytes_left: &mut usize,
    ) -> Result<Vec<Object>, String> {
        let [second, blind] = [&self.second, &self.blind]
            .map(|run| parse(run.as_deref().unwrap_or_default(), &mut bytes_left.clone()));
        let [second, blind, first] = [second, blind, parse(&self.first, bytes_left)]
            .map(|run| run.map_err(|error| format!("{origin}: {error}")));
        let (second, blind, first) = (second?, blind?, first?);
        let mut objects = Vec::new();
        for (index, value) in first.iter().enumerate() {
            let mut other = in_other_run(&second, index, value).clone();
            let (mut value, seen) = (value.clone(), self.seen_as(value));
            self.hashes.apply_to(&mut value, &mut other);
            let value = &value;
            if let Some(blind) = namesake(&blind, value) {
                add_former_draws(&mut other, blind, seen.unwrap_or(&Value::Null));
            }
            let mut object = tree::object_of(origin.to_owned(), value.clone(), None)?;
            object.other_run = (other != *value || seen.is_some()).then(|| Box::new(other));
            object.lacks_lookup = self.lacks_lookup;
            objects.push(object);
        }
        // Some charts print an object only while it is absent. It must not be pruned.
        for value in blind.iter().filter(|it| namesake(&first, it).is_none()) {
            if let Some(seen) = self.seen_as(value) {
                let mut value = value.clone();
                // The mark needs a well-formed object.
                tree::object_of(origin.to_owned(), value.clone(), None)?;
                if seen["data"].is_object() {
                    value["data"] = seen["data"].clone();
                }
                mark_only_created(&mut value);
                let mut object = tree::object_of(origin.to_owned(), value.clone(), None)?;
                object.other_run = Some(Box::new(value));
                objects.push(object);
            }
        }
        Ok(objects)
    }

    /// Each object that `lookup` has found, with what the chart prints for it, or null.
    pub(super) fn seen_and_printed(&self) -> impl Iterator<Item = (&Value, Value)> {
        // An output that cannot be parsed fails its folder in `objects`.
        let first =
            (self.seen.first()).and_then(|_| parse(&self.first, &mut { PARSED_BYTES_MAX }).ok());
        self.seen.iter().map(move |seen| {
            let mut printed = first.iter().flatten();
            let own = printed.find(|it| self.seen_as(it) == Some(seen));
            (seen, own.cloned().unwrap_or_default())
        })
    }

    fn seen_as(&self, printed: &Value) -> Option<&Value> {
        in_cluster(&self.seen, printed)
    }
}

/// A chart may leave out the namespace.
fn in_cluster<'a>(all: &'a [Value], printed: &Value) -> Option<&'a Value> {
    let [kind, namespace, name] = name_of(printed);
    all.iter().find(|it| {
        let live = name_of(it);
        live == [kind, namespace, name] || namespace.is_empty() && live == [kind, live[1], name]
    })
}

/// The object at `index` of the first run, as `run` has it. Its name may be random too.
fn in_other_run<'a>(run: &'a [Value], index: usize, value: &'a Value) -> &'a Value {
    let in_place = run.get(index).filter(|it| it["kind"] == value["kind"]);
    namesake(run, value).or(in_place).unwrap_or(value)
}

fn parse(output: &str, bytes_left: &mut usize) -> Result<Vec<Value>, String> {
    let file = file::parse(output, bytes_left)?;
    let mut values: Vec<_> = file.objects.into_iter().map(|(_, it)| it).collect();
    let secrets = values.iter_mut().filter(|it| it["kind"] == "Secret");
    secrets.for_each(encode_string_data);
    Ok(values)
}

/// Makes `other` differ where the chart only repeats what it has looked up, or a checksum of that. Those values are the
/// cluster's, like random ones: they may have been changed by hand since, or be sums of an earlier draw.
fn add_former_draws(other: &mut Value, blind: &Value, seen: &Value) {
    for place in ["/data", POD_ANNOTATIONS] {
        let fields = other.pointer_mut(place).and_then(Value::as_object_mut);
        for (key, value) in fields.into_iter().flatten() {
            let is_repeated = place == POD_ANNOTATIONS || seen["data"][key] == *value;
            if let Some(drawn) = blind.pointer(place).and_then(|it| it.get(key))
                && is_repeated
            {
                value.clone_from(drawn);
            }
        }
    }
}

fn namesake<'a>(all: &'a [Value], object: &Value) -> Option<&'a Value> {
    all.iter().find(|it| name_of(it) == name_of(object))
}

fn name_of(object: &Value) -> [&str; 3] {
    let metadata = &object["metadata"];
    [&object["kind"], &metadata["namespace"], &metadata["name"]].map(text)
}

#[cfg(test)]
impl Printed {
    pub(crate) fn of_runs(first: &str, second: &str) -> Self {
        Self {
            first: first.to_owned(),
            second: (first != second).then(|| second.to_owned()),
            ..Self::default()
        }
    }

    pub(crate) fn having_seen(self, seen: Vec<Value>) -> Self {
        Self { seen, ..self }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::annotations::is_only_created;

    #[test]
    fn what_a_chart_has_looked_up_counts_as_drawn_and_is_not_pruned() {
        let map = |name, a, b| {
            format!(
                "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{a: {a}, b: {b}}}}}\n"
            )
        };
        let seen = |name| json!({"kind": "ConfigMap", "metadata": {"namespace": "shop", "name": name}, "data": {"a": "old", "b": "before"}});
        let printed = Printed {
            first: map("always", "old", "after"),
            second: None,
            seen: vec![seen("always"), seen("once")],
            blind: Some(
                ["always", "once", "unseen"]
                    .map(|it| map(it, "new", "blind"))
                    .concat(),
            ),
            ..Printed::default()
        };
        let objects = printed.objects("shop", &mut (1 << 20)).unwrap();
        let [always, once] = &objects[..] else {
            panic!("{objects:?}");
        };
        let other = always.other_run.as_ref().unwrap();
        assert_eq!(other["data"], json!({"a": "new", "b": "after"}));
        assert!(is_only_created(once.value()) && once.value()["data"]["a"] == "old");
    }
}
