//! Renders a container's environment: first `envFrom`, then `env`. In `env`, references are resolved and each `$(VAR)`
//! is expanded.
//!
//! Each string is counted against a [`Budget`] before it is copied, because a small definition can expand to gigabytes.
//! For example, a definition may refer to one ConfigMap thousands of times. Or each variable may double the size of the
//! previous variable: `B=$(A)$(A)`, `C=$(B)$(B)`, and so on.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::{Container, EnvFromSource, EnvVar, EnvVarSource};
use kagero_resource::schema::later;

use super::super::bounds::{POINTER_BYTES, PROGRAM_BYTES_MAX, STRING_BYTES_MAX, STRING_WORK_BYTES};
use super::super::maps::Pair;
use super::env_files::{self, Reference};
use super::expand::expand;
use super::{ConfigError, Context, field};

/// Renders the environment. The variables for Services come first. The container's own variables follow, in the order
/// of their definition. A later variable replaces an earlier variable of the same name.
pub(super) fn environment(
    context: &Context<'_>,
    container: &Container,
    budget: &mut Budget,
) -> Result<Environment, ConfigError> {
    let mut environment = Environment::default();
    let links_enabled = context.spec().enable_service_links != Some(false);
    let services = &context.node.services;
    for (name, value) in services.variables(context.namespace(), links_enabled) {
        environment.set(name, value, budget)?;
    }
    for source in container.env_from.iter().flatten() {
        environment.add_source(context, source, budget)?;
    }
    let later_fields = later::of_container(context.spec(), &container.name);
    let file_reference = |index: usize| {
        let path =
            (!later_fields.is_empty()).then(|| format!("env/{index}/valueFrom/fileKeyRef"))?;
        serde_json::from_str::<Reference>(later_fields.get(path.as_str())?).ok()
    };
    for (index, variable) in container.env.iter().flatten().enumerate() {
        if let Some(reference) = file_reference(index) {
            environment.set_from_file(&variable.name, reference, budget)?;
        } else if let Some(value) =
            variable_value(context, container, variable, &environment.values)?
        {
            environment.set(variable.name.clone(), value, budget)?;
        }
    }
    Ok(environment)
}

/// Counts how many more bytes a program's arguments and environment may take. An overridden variable counts too,
/// because the node still had to render it.
#[derive(Debug)]
pub(super) struct Budget {
    remaining_bytes: usize,
    /// Measures the work that rendering has taken so far. The agent limits this work per step.
    rendered_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            remaining_bytes: PROGRAM_BYTES_MAX,
            rendered_bytes: 0,
        }
    }
}

impl Budget {
    /// The number of bytes rendered so far, including the bytes of a string that exceeded a limit.
    pub(super) fn rendered_bytes(&self) -> usize {
        self.rendered_bytes
    }

    /// Counts rendered bytes that are neither arguments nor variables, such as mounts. They do not reduce
    /// `remaining_bytes`.
    pub(super) fn count_other_bytes(&mut self, bytes: usize) {
        self.rendered_bytes += bytes;
    }

    /// Counts one argument or variable. `bytes` is its length without the final zero byte. `description` names the
    /// string in errors.
    fn count_string(
        &mut self,
        bytes: usize,
        description: fmt::Arguments<'_>,
    ) -> Result<(), ConfigError> {
        self.rendered_bytes += bytes + STRING_WORK_BYTES;
        if bytes >= STRING_BYTES_MAX {
            return Err(ConfigError::StringTooLong(description.to_string()));
        }
        self.subtract(bytes + 1 + POINTER_BYTES, description)
    }

    /// Counts a key of a ConfigMap's `binaryData`. Such a key is skipped, because a variable cannot hold binary data.
    /// The key still counts, because skipping takes time: a ConfigMap may have tens of thousands of binary keys, and a
    /// pod may refer to the ConfigMap thousands of times.
    fn count_binary_key(&mut self, key: &str) -> Result<(), ConfigError> {
        self.rendered_bytes += POINTER_BYTES;
        self.subtract(POINTER_BYTES, format_args!("binary key {key:?}"))
    }

    fn subtract(
        &mut self,
        bytes: usize,
        description: fmt::Arguments<'_>,
    ) -> Result<(), ConfigError> {
        let remaining = self.remaining_bytes.checked_sub(bytes);
        self.remaining_bytes =
            remaining.ok_or_else(|| ConfigError::TotalTooLong(description.to_string()))?;
        Ok(())
    }

    /// Expands the variables in a command line. `field` is `command` or `args`, and is used in error messages.
    pub(super) fn expand_args(
        &mut self,
        field: &str,
        words: Option<&Vec<String>>,
        values: &BTreeMap<String, String>,
    ) -> Result<Vec<String>, ConfigError> {
        let words = words.into_iter().flatten().enumerate();
        let expanded = words.map(|(index, word)| {
            let expanded = expand(word, values, STRING_BYTES_MAX);
            let expanded =
                expanded.ok_or_else(|| ConfigError::StringTooLong(format!("{field}[{index}]")))?;
            self.count_string(expanded.len(), format_args!("{field}[{index}]"))?;
            Ok(expanded)
        });
        expanded.collect()
    }
}

/// The variables set so far. Invariant: `order` has each key of `values` once.
#[derive(Debug, Default)]
pub(super) struct Environment {
    order: Vec<String>,
    /// Values by name, also used to expand `$(VAR)`.
    pub(super) values: BTreeMap<String, String>,
    /// The further entries for the variables from files (`env_files.rs`).
    file_entries: Vec<(String, String)>,
}

impl Environment {
    fn set(&mut self, name: String, value: String, budget: &mut Budget) -> Result<(), ConfigError> {
        // The program gets the variable as `NAME=value`.
        let bytes = name.len() + 1 + value.len();
        budget.count_string(bytes, format_args!("environment variable {name:?}"))?;
        if self.values.insert(name.clone(), value).is_none() {
            self.order.push(name);
        }
        Ok(())
    }

    fn set_from_file(
        &mut self,
        name: &str,
        reference: Reference,
        budget: &mut Budget,
    ) -> Result<(), ConfigError> {
        let reference = Reference {
            variable: name.to_owned(),
            earlier: self.values.get(name).cloned(),
            ..reference
        };
        let text = serde_json::to_string(&reference).expect("serialising plain data cannot fail");
        budget.count_string(text.len(), format_args!("environment variable {name:?}"))?;
        let token = env_files::token(self.file_entries.len());
        self.file_entries.push((token.clone(), text));
        self.set(name.to_owned(), token, budget)
    }

    /// Adds all keys of a ConfigMap or a Secret.
    fn add_source(
        &mut self,
        context: &Context<'_>,
        source: &EnvFromSource,
        budget: &mut Budget,
    ) -> Result<(), ConfigError> {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let mut add = |pair: Pair<'_>| {
            if !pair.is_valid_in_env {
                return budget.count_binary_key(pair.key);
            }
            let name = format!("{prefix}{}", pair.key);
            // Kubernetes skips keys that are not valid as a variable's name.
            if name.is_empty() || name.contains(['=', '\0']) {
                return Ok(());
            }
            self.set(
                name,
                String::from_utf8_lossy(pair.value).into_owned(),
                budget,
            )
        };
        if let Some(reference) = &source.config_map_ref {
            match context.config_map(&reference.name) {
                Ok(map) => map.pairs().try_for_each(&mut add)?,
                Err(_) if reference.optional == Some(true) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(reference) = &source.secret_ref {
            match context.secret(&reference.name) {
                Ok(secret) => secret.pairs().try_for_each(&mut add)?,
                Err(_) if reference.optional == Some(true) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Names and values in the order of the definition.
    pub(super) fn into_pairs(mut self) -> Vec<(String, String)> {
        let take = |name: String| {
            let value = self
                .values
                .remove(&name)
                .expect("`order` has each key of `values` exactly once");
            (name, value)
        };
        self.order
            .into_iter()
            .map(take)
            .chain(self.file_entries)
            .collect()
    }
}

/// A variable's value; `None` if it comes from an optional ConfigMap, Secret or key that does not exist.
fn variable_value(
    context: &Context<'_>,
    container: &Container,
    variable: &EnvVar,
    values: &BTreeMap<String, String>,
) -> Result<Option<String>, ConfigError> {
    if let Some(source) = &variable.value_from {
        return referenced_value(context, container, source);
    }
    let value = variable.value.as_deref().unwrap_or_default();
    let too_long =
        || ConfigError::StringTooLong(format!("environment variable {:?}", variable.name));
    let expanded = expand(value, values, STRING_BYTES_MAX);
    expanded.ok_or_else(too_long).map(Some)
}

fn referenced_value(
    context: &Context<'_>,
    container: &Container,
    source: &EnvVarSource,
) -> Result<Option<String>, ConfigError> {
    if let Some(reference) = &source.config_map_key_ref {
        let value = context.config_map_key(&reference.name, &reference.key);
        return lookup_to_text(value, reference.optional);
    }
    if let Some(reference) = &source.secret_key_ref {
        let value = context.secret_key(&reference.name, &reference.key);
        return lookup_to_text(value, reference.optional);
    }
    if let Some(reference) = &source.field_ref {
        return field::field(context, &reference.field_path).map(Some);
    }
    if let Some(reference) = &source.resource_field_ref {
        return field::resource(context, Some(container), reference).map(Some);
    }
    Ok(Some(String::new()))
}

/// Converts the result of a lookup to text. A failed lookup becomes `None` if the reference is `optional`.
fn lookup_to_text(
    value: Result<Vec<u8>, ConfigError>,
    optional: Option<bool>,
) -> Result<Option<String>, ConfigError> {
    match value {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(_) if optional == Some(true) => Ok(None),
        Err(error) => Err(error),
    }
}
