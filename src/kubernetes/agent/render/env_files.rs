//! Variables whose values are in a file of the pod (`fileKeyRef`), which an init container has written.
//!
//! Rendering reads no file. So such a variable gets a token as its value, which `$(VAR)` copies like any other, and the
//! spec's environment gets a further entry, whose name is the token and whose value is the [`Reference`]. No real name
//! or value has a zero byte. Whoever starts the container reads the files, and calls [`fill`].

use serde::{Deserialize, Serialize};

use crate::bounds::{PATH_BYTES_MAX, PROGRAM_BYTES_MAX, STRING_BYTES_MAX};
use crate::types::ContainerSpec;

const MARK: char = '\0';

/// Where the value of a variable is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reference {
    /// The name of an `emptyDir` volume.
    pub volume_name: String,
    /// The file's path in that volume.
    pub path: String,
    /// The name of the value in the file.
    pub key: String,
    /// Whether the file or the key may be absent.
    pub optional: bool,
    /// The variable's name.
    pub(super) variable: String,
    /// What the variable was before, and stays if the value is absent.
    pub(super) earlier: Option<String>,
}

/// Stands for the value of a container's reference with this index.
pub(super) fn token(index: usize) -> String {
    format!("{MARK}{index}{MARK}")
}

/// The references of a rendered container, in order.
pub fn references(spec: &ContainerSpec) -> Vec<Reference> {
    let entries = spec.env.iter().filter(|(name, _)| name.starts_with(MARK));
    let parse = |(_, text): &(String, String)| serde_json::from_str(text).ok();
    entries.filter_map(parse).collect()
}

/// Replaces the tokens. `read` gives the text of a reference's file, or `None` if there is no such file.
///
/// # Errors
/// If a file is unreadable or malformed, a required value is absent, or the result is too long. The message quotes no
/// value, because that may be secret.
pub fn fill(
    spec: &mut ContainerSpec,
    mut read: impl FnMut(&Reference) -> Result<Option<String>, String>,
) -> Result<(), String> {
    let mut values = Values {
        list: Vec::new(),
        remaining_bytes: PROGRAM_BYTES_MAX,
    };
    for reference in references(spec) {
        let value = values.of(&reference, &mut read).map_err(|why| {
            let (variable, path, volume) =
                (&reference.variable, &reference.path, &reference.volume_name);
            format!("variable {variable}: file {path:?} of volume {volume:?}: {why}")
        })?;
        if value.is_none() {
            let unset = (reference.variable.clone(), token(values.list.len()));
            spec.env.retain(|entry| *entry != unset);
        }
        // An unknown variable stays as it was written.
        let unknown = || format!("$({})", reference.variable);
        values
            .list
            .push((value.is_some(), value.unwrap_or_else(unknown)));
    }
    spec.env.retain(|(name, _)| !name.starts_with(MARK));
    values.remaining_bytes = PROGRAM_BYTES_MAX;
    let variables = spec.env.iter_mut().map(|(_, value)| value);
    for text in variables.chain(&mut spec.command).chain(&mut spec.args) {
        *text = values.expand(text)?;
    }
    for mount in &mut spec.mounts {
        if mount.sub_path.contains(MARK) {
            mount.sub_path = values.expand_sub_path(&mount.sub_path)?;
        }
    }
    Ok(())
}

/// The values of the references so far.
struct Values {
    /// Whether each has a value, and what replaces its token.
    list: Vec<(bool, String)>,
    /// Limits the memory, because a short token may stand for a long value.
    remaining_bytes: usize,
}

impl Values {
    fn of(
        &mut self,
        reference: &Reference,
        read: &mut impl FnMut(&Reference) -> Result<Option<String>, String>,
    ) -> Result<Option<String>, String> {
        let (file, key) = (read(reference)?, &reference.key);
        let found = file.as_deref().map(|text| look_up(text, key)).transpose()?;
        match (found, &reference.earlier) {
            (Some(Some(value)), _) => self.count(value.len()).map(|()| Some(value.to_owned())),
            (None, _) if !reference.optional => Err("it does not exist".to_owned()),
            _ if !reference.optional => Err(format!("it has no key {key}")),
            (_, earlier) => earlier.as_deref().map(|it| self.expand(it)).transpose(),
        }
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        let remaining = self.remaining_bytes.checked_sub(bytes);
        self.remaining_bytes = remaining.ok_or_else(|| {
            format!("with the values from files, arguments and environment are more than {PROGRAM_BYTES_MAX} bytes")
        })?;
        Ok(())
    }

    /// `piece` is what stands between two marks.
    fn get(&self, piece: &str) -> Option<&(bool, String)> {
        self.list.get(piece.parse::<usize>().ok()?)
    }

    fn expand(&mut self, text: &str) -> Result<String, String> {
        let mut expanded = String::new();
        for (index, piece) in text.split(MARK).enumerate() {
            if index % 2 == 0 {
                expanded.push_str(piece);
            } else {
                let value = self
                    .get(piece)
                    .ok_or("a variable or an argument has a zero byte")?;
                expanded.push_str(&value.1);
            }
            if expanded.len() >= STRING_BYTES_MAX {
                return Err(format!(
                    "with the values from files, a variable or an argument is longer than {STRING_BYTES_MAX} bytes"
                ));
            }
        }
        self.count(expanded.len())?;
        Ok(expanded)
    }

    /// Applies the rules that `volumes.rs` has for other variables in a `subPathExpr`.
    fn expand_sub_path(&mut self, text: &str) -> Result<String, String> {
        let has_value = |piece: &str| {
            self.get(piece)
                .is_some_and(|(is_set, value)| *is_set && !value.is_empty())
        };
        if !text.split(MARK).skip(1).step_by(2).all(has_value) {
            return Err("subPathExpr: a variable from a file has no value".to_owned());
        }
        let path = self.expand(text)?;
        let leads_out = path.starts_with('/') || path.split('/').any(|part| part == "..");
        if leads_out || path.len() > PATH_BYTES_MAX || super::volumes::check_depth(&path).is_err() {
            return Err("subPathExpr: with a variable from a file, it is too long or leads out of its volume".to_owned());
        }
        Ok(path)
    }
}

/// The first value of `key` in a file of assignments like `KEY='value'`. A value has no escapes, and may span lines.
fn look_up<'a>(file: &'a str, key: &str) -> Result<Option<&'a str>, String> {
    let mut rest = skip_comments(file);
    while !rest.is_empty() {
        let Some((name, value, after)) = assignment(rest) else {
            let line = file[..file.len() - rest.len()].matches('\n').count() + 1;
            return Err(format!(
                "line {line} is not like KEY='value', with single quotes"
            ));
        };
        if name == key {
            return Ok(Some(value));
        }
        rest = skip_comments(after);
    }
    Ok(None)
}

fn skip_comments(text: &str) -> &str {
    let mut rest = text.trim_ascii_start();
    while rest.starts_with('#') {
        rest = rest
            .split_once('\n')
            .unwrap_or_default()
            .1
            .trim_ascii_start();
    }
    rest
}

/// The name and the value at the start of `text`, and the lines after them.
fn assignment(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = text.split_once('=')?;
    let (value, rest) = match rest.strip_prefix('\'') {
        Some(quoted) => quoted.split_once('\'')?,
        None => ("", rest),
    };
    let (end, after) = rest.split_once('\n').unwrap_or((rest, ""));
    let remark = end.trim_ascii_start();
    let ends_well = remark.is_empty() || (remark.starts_with('#') && remark != end);
    let is_name = !name.is_empty() && !name.contains('\n') && name.trim_ascii_end() == name;
    (is_name && ends_well && !value.contains(MARK)).then_some((name, value, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_values_in_single_quotes() {
        let file = "# A='no'\n\n  B='two\nA='\nA='$x \\n' # remark\r\nA='second'\nC= # none\n";
        for (key, value) in [
            ("A", Some("$x \\n")),
            ("B", Some("two\nA=")),
            ("C", Some("")),
            ("D", None),
        ] {
            assert_eq!(look_up(file, key), Ok(value));
        }
        for line in [
            "A=a", "A=\"a\"", "A ='a'", "A= 'a'", "A='a", "A='a'b", "A='a'#", "='a'", "A\nB='b'",
        ] {
            let error = look_up(&format!("Z='z'\n{line}\n"), "A").unwrap_err();
            assert!(error.starts_with("line 2 "), "{line}: {error}");
        }
    }
}
