//! Reads the project's values, and records by path what was read, warned about and refused.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::str::FromStr;

use jiff::SignedDuration;
use serde_json::Value;

use super::Remark;

#[derive(Default)]
pub struct Notes {
    read: RefCell<BTreeSet<String>>,
    pub warnings: RefCell<BTreeSet<Remark>>,
    pub refusals: RefCell<BTreeSet<Remark>>,
    pub privileged: RefCell<BTreeSet<Remark>>,
}

/// A value of the project, which may be absent. A value of the wrong type is refused, and then reads as absent.
#[derive(Clone)]
pub struct Field<'a> {
    pub value: &'a Value,
    pub path: String,
    root: &'a Value,
    notes: &'a Notes,
}

impl<'a> Field<'a> {
    pub fn root(value: &'a Value, notes: &'a Notes) -> Self {
        Self {
            value,
            path: String::new(),
            root: value,
            notes,
        }
    }

    /// A key at the top of the file.
    pub fn top(&self, key: &str) -> Self {
        Self::root(self.root, self.notes).get(key)
    }

    /// The same, for a caller that only looks.
    pub fn top_unread(&self, key: &str) -> &'a Value {
        &self.root[key]
    }

    /// The value of a key, for which the caller answers from here on.
    pub fn get(&self, key: &str) -> Self {
        let child = self.peek(key);
        self.notes.read.borrow_mut().insert(child.path.clone());
        child
    }

    /// The value of a key, which does not count as read.
    pub fn peek(&self, key: &str) -> Self {
        self.typed("a mapping", Value::as_object);
        let dot = if self.path.is_empty() { "" } else { "." };
        Self {
            value: &self.value[key],
            path: format!("{}{dot}{key}", self.path),
            ..*self
        }
    }

    pub fn was_read(&self) -> bool {
        self.notes.read.borrow().contains(&self.path)
    }

    pub fn is_set(&self) -> bool {
        !is_blank(self.value)
    }

    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        let entries = self
            .typed("a mapping", Value::as_object)
            .into_iter()
            .flatten();
        entries
            .map(|(key, _)| (key.as_str(), self.get(key)))
            .collect()
    }

    pub fn items(&self) -> Vec<Self> {
        let items = self.typed("a list", Value::as_array).into_iter().flatten();
        let item = |(index, value)| Self {
            value,
            path: format!("{}[{index}]", self.path),
            ..*self
        };
        items.enumerate().map(item).collect()
    }

    pub fn text(&self) -> Option<&'a str> {
        self.typed("a text", Value::as_str)
    }

    pub fn texts(&self) -> Vec<&'a str> {
        self.items().iter().filter_map(Self::text).collect()
    }

    pub fn flag(&self) -> Option<bool> {
        self.typed("true or false", Value::as_bool)
    }

    pub fn is_true(&self) -> bool {
        self.flag() == Some(true)
    }

    /// Compose prints some numbers as texts, depending on its version.
    pub fn number<T: FromStr>(&self) -> Option<T> {
        self.typed("a number in this key's range", |value| match value {
            Value::String(text) => text.parse().ok(),
            other => other.to_string().parse().ok(),
        })
    }

    /// A duration, rounded up.
    pub fn seconds(&self) -> Option<i32> {
        self.typed("a duration such as 1m30s", |value| {
            let duration: SignedDuration = value.as_str()?.parse().ok()?;
            (!duration.is_negative()).then(|| duration.as_secs_f64().ceil() as i32)
        })
    }

    /// The permission bits of a file.
    pub fn mode(&self) -> Option<u32> {
        self.typed("a mode such as 0440", |value| {
            let octal = || u64::from_str_radix(value.as_str()?, 8).ok();
            let mode = value.as_u64().or_else(octal)?;
            (mode <= 0o777).then_some(mode as u32)
        })
    }

    pub fn one_of(&self, words: &[&str]) -> Option<&'a str> {
        let expected = format!("`{}`", words.join("` or `"));
        self.typed(&expected, |value| {
            value.as_str().filter(|word| words.contains(word))
        })
    }

    pub fn typed<T>(&self, expected: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        let read = read(self.value);
        if read.is_none() && !self.value.is_null() {
            self.refuse(format!(
                "{} does not work in a cluster; use {expected}",
                self.value
            ));
        }
        read
    }

    pub fn warn(&self, text: impl Into<String>) {
        self.notes
            .warnings
            .borrow_mut()
            .insert(self.remark(text.into()));
    }

    pub fn refuse(&self, text: impl Into<String>) {
        self.notes
            .refusals
            .borrow_mut()
            .insert(self.remark(text.into()));
    }

    pub fn is_refused(&self) -> bool {
        self.notes
            .refusals
            .borrow()
            .iter()
            .any(|remark| remark.path == self.path)
    }

    /// Notes that the Pod Security level `baseline` forbids what this key asks for.
    pub fn needs_privilege(&self, what: impl Into<String>) {
        let remark = self.remark(what.into());
        self.notes.privileged.borrow_mut().insert(remark);
    }

    fn remark(&self, text: String) -> Remark {
        Remark {
            path: self.path.clone(),
            text,
        }
    }
}

pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        other => other.is_null(),
    }
}

/// Compose doubles each `$` that it prints, so that its output is a Compose file again.
pub fn unescaped(value: &Value) -> Value {
    let single = |text: &str| text.replace("$$", "$");
    match value {
        Value::String(text) => single(text).into(),
        Value::Array(items) => items.iter().map(unescaped).collect(),
        Value::Object(entries) => entries
            .iter()
            .map(|(key, value)| (single(key), unescaped(value)))
            .collect(),
        other => other.clone(),
    }
}
