//! Searches an object for fields that Kagero does not support, to warn the client or refuse the object.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::Value;

use super::{FieldRow, Handling, TYPES, TypeEntry, When};
use crate::kinds::registry;
use crate::schema::document::Path;
use crate::schema::json::{items, non_empty_str, value_at};
use crate::schema::{self, Field, Shape, Type};
use crate::validate::Causes;
use crate::validate::{pod_warnings, sleep};

/// The maximum number of warnings for one object. The HTTP layer sends even fewer to the client. To see further
/// warnings, a client can fix the reported fields and send the object again.
const WARNINGS_MAX: usize = 100;
const IGNORED_WARNING: &str = "not served by Kagero yet; ignored";
const FOR_DRIVERS_WARNING: &str = "only a storage driver acts on it; ignored for other volumes";
const BLOCKS_POD_WARNING: &str = "not served by Kagero yet; the pod will not start";

/// The types that can contain an unsupported field, directly or in a nested object. All other types are skipped, which
/// saves most of the work for a typical object.
fn checked_types() -> BTreeSet<&'static str> {
    let is_reported = |row: &FieldRow| !matches!(row.1, Handling::Info(_));
    let with_reported_fields = TYPES
        .into_iter()
        .flatten()
        .filter(|(_, _, rows)| rows.iter().any(is_reported));
    let mut checked: BTreeSet<&str> = with_reported_fields.map(|(name, ..)| *name).collect();
    // A PodSpec is always checked, because its containers may cause other warnings.
    checked.insert(POD_SPEC);
    // Add each type that has a field of a checked type. Repeat until no more types are added.
    loop {
        let previous_count = checked.len();
        for ty in schema::types() {
            let (supported, _) = look_up_type(ty);
            let field_has_checked_type = |name: &str| {
                let object = ty.field(name).and_then(|field| field.shape.object());
                object.is_some_and(|object| checked.contains(object.short_name()))
            };
            if supported.split(' ').any(field_has_checked_type) {
                checked.insert(ty.short_name());
            }
        }
        if checked.len() == previous_count {
            return checked;
        }
    }
}

const POD_SPEC: &str = "PodSpec";

/// What to look at in an object of one type.
struct Checks {
    /// The fields that may cause a warning or an error.
    reported: Box<[(&'static str, Handling)]>,
    /// The supported fields that can contain such fields, with the types of their objects.
    nested: Box<[(&'static Field, &'static Type)]>,
}

/// The checks of each type, by its index.
static CHECKS: LazyLock<Vec<Checks>> = LazyLock::new(|| {
    let checked = checked_types();
    let checks_of = |ty: &'static Type| {
        let (supported, rows) = look_up_type(ty);
        let rows = rows
            .iter()
            .filter(|row| !matches!(row.1, Handling::Info(_)));
        let reported = rows.flat_map(|row| row.0.split(' ').map(|name| (name, row.1)));
        let nested = supported
            .split(' ')
            .filter_map(|name| ty.field(name))
            .filter_map(|field| Some((field, field.shape.object()?)))
            .filter(|(_, ty)| checked.contains(ty.short_name()));
        Checks {
            reported: reported.collect(),
            nested: nested.collect(),
        }
    };
    schema::types().iter().map(checks_of).collect()
});

/// Looks up a type in [`TYPES`]. Returns the names of its supported fields, and the rows that say how its other fields
/// are handled. Both are empty if the type is not listed.
pub(super) fn look_up_type(ty: &Type) -> (&'static str, &'static [FieldRow]) {
    let name = ty.short_name();
    let mut entries = TYPES.into_iter().filter_map(|types| {
        let index = types.binary_search_by(|(type_name, ..): &TypeEntry| (*type_name).cmp(name));
        types.get(index.ok()?)
    });
    entries
        .next()
        .map_or(("", &[]), |(_, supported, rows)| (supported, rows))
}

/// Returns a warning for each ignored field, and adds an error to `causes` for each field that is refused.
///
/// `before` is the stored object, if this is an update. Unchanged values are not checked again. For example, scaling a
/// Deployment gives no warnings about its template. And an object that an older Kagero accepted can still be updated.
pub(crate) fn check(
    kind: &registry::KindInfo<'_>,
    object: &Value,
    before: Option<&Value>,
    causes: &mut Causes,
) -> Vec<String> {
    // Prefer the object's own `apiVersion`, because the object may have been translated from the request's version.
    let version = object["apiVersion"].as_str().map(str::to_owned);
    let version = version.unwrap_or_else(|| kind.api_version());
    let (Some(ty), Some(top_level_fields)) =
        (schema::root(&version, kind.kind), object.as_object())
    else {
        return Vec::new();
    };
    let mut warnings = (kind.rules.warn)(object, before);
    warnings.extend(sleep::warnings(kind, object, before));
    let no_effect_reason = kind.rules.no_effect_reason.filter(|_| before.is_none());
    warnings.extend(no_effect_reason.map(|why| format!("{}: {why}", kind.kind)));
    let is_unchanged = |pointer: &str| {
        before.is_some_and(|before| before.pointer(pointer) == object.pointer(pointer))
    };
    let mut walk = Walk {
        should_skip_pod_spec: kind.rules.pod_spec_pointer.is_some_and(is_unchanged),
        warnings,
        causes,
    };
    let is_changed = |field: &str| {
        let value = top_level_fields.get(field);
        value.is_some_and(|value| before.is_none_or(|before| before[field] != *value))
    };
    walk.check_object(object, ty, &Path::Root, &is_changed);
    walk.warnings
}

/// The state of the search through one object.
struct Walk<'a> {
    /// Whether to skip the `PodSpec`, because it has not changed.
    should_skip_pod_spec: bool,
    warnings: Vec<String>,
    causes: &'a mut Causes,
}

impl Walk<'_> {
    /// Checks the fields of an object. Skips a field if `should_check` returns false for the field's name.
    fn check_object(
        &mut self,
        object: &Value,
        ty: &Type,
        path: &Path<'_>,
        should_check: &dyn Fn(&str) -> bool,
    ) {
        let is_pod_spec = ty.short_name() == POD_SPEC;
        if is_pod_spec && self.should_skip_pod_spec {
            return;
        }
        let checks = &CHECKS[ty.index];
        for (name, handling) in &checks.reported {
            if handling.is_triggered_by(value_at(object, name)) && should_check(name) {
                self.report_field(*handling, &Path::Field(path, name).to_string());
            }
        }
        if is_pod_spec {
            for list in ["initContainers", "containers"] {
                for (index, container) in items(&object[list]).iter().enumerate() {
                    let mut warnings = Vec::new();
                    pod_warnings::check_container(
                        container,
                        format_args!("{path}.{list}[{index}]"),
                        &mut warnings,
                    );
                    for text in warnings {
                        self.warn(text);
                    }
                }
            }
        }
        for (field, ty) in checks
            .nested
            .iter()
            .filter(|(field, _)| should_check(field.name))
        {
            let (value, path) = (&object[field.name], Path::Field(path, field.name));
            if let (Shape::List(_), Some(items)) = (field.shape, value.as_array()) {
                for (index, item) in items.iter().enumerate() {
                    self.check_object(item, ty, &Path::Index(&path, index), &|_| true);
                }
            } else if value.is_object() {
                self.check_object(value, ty, &path, &|_| true);
            }
        }
    }

    fn report_field(&mut self, handling: Handling, path: &str) {
        match handling {
            Handling::Info(_) => {}
            Handling::Warned(_) => self.warn(format!("{path}: {IGNORED_WARNING}")),
            Handling::ForDrivers => self.warn(format!("{path}: {FOR_DRIVERS_WARNING}")),
            Handling::BlocksPod(_) => self.warn(format!("{path}: {BLOCKS_POD_WARNING}")),
            Handling::Refused(_, why) => {
                let detail = format!("not served by Kagero yet, and not ignored: {why}");
                self.causes.own(|causes| causes.forbidden(path, &detail));
            }
        }
    }

    fn warn(&mut self, text: String) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(text);
        }
    }
}

impl Handling {
    /// Whether this value asks for something that is not supported.
    fn is_triggered_by(self, value: &Value) -> bool {
        match self {
            Self::Info(_) => false,
            Self::ForDrivers => When::NonEmpty.matches(value),
            Self::Warned(when) | Self::BlocksPod(when) | Self::Refused(when, _) => {
                when.matches(value)
            }
        }
    }
}

impl When {
    fn matches(self, value: &Value) -> bool {
        match self {
            Self::NonEmpty => match value {
                Value::Null | Value::Bool(false) => false,
                Value::String(text) => !text.is_empty(),
                Value::Array(items) => !items.is_empty(),
                Value::Object(members) => !members.is_empty(),
                Value::Bool(true) | Value::Number(_) => true,
            },
            Self::Is(texts) => texts.iter().any(|text| value == text),
            Self::IsNot(texts) => non_empty_str(value).is_some_and(|text| !texts.contains(&text)),
        }
    }
}
