//! [`Differences`]: what a tab has yet to learn.

use std::collections::BTreeMap;

use serde_json::Value;

/// The JSON of a row that does not exist.
const ABSENT: &str = "null";

/// Rows as JSON, by their id, which is `table/key`.
pub(crate) type Rows = BTreeMap<String, String>;

/// Invariant: each unsent row differs from what the tab has. So a tab that stops reading costs two copies of the rows at
/// most, however much changes.
#[derive(Default)]
pub(crate) struct Differences {
    sent: Rows,
    unsent: Rows,
}

impl Differences {
    pub fn set(&mut self, id: String, row: String) {
        if self.sent.get(&id).map_or(ABSENT, String::as_str) == row {
            self.unsent.remove(&id);
        } else {
            self.unsent.insert(id, row);
        }
    }

    pub fn remove(&mut self, id: String) {
        self.set(id, ABSENT.to_owned());
    }

    /// Makes these the only rows of the table.
    pub fn replace(&mut self, table: &str, rows: Rows) {
        let prefix = format!("{table}/");
        let ids = self.sent.keys().chain(self.unsent.keys());
        let old: Vec<_> = ids.filter(|id| id.starts_with(&prefix)).cloned().collect();
        for id in old {
            self.remove(id);
        }
        for (id, row) in rows {
            self.set(id, row);
        }
    }

    /// Whether the tab has a row of the table with a field of this name, at any depth.
    pub fn has_field(&self, table: &str, name: &str) -> bool {
        let (prefix, field) = (format!("{table}/"), format!("\"{name}\":"));
        let mut rows = self.sent.iter();
        rows.any(|(id, row)| id.starts_with(&prefix) && row.contains(&field))
    }

    /// One line of JSON with each changed row by its id, and `null` for each removed one.
    pub fn take_line(&mut self) -> String {
        let mut entries = Vec::new();
        for (id, row) in std::mem::take(&mut self.unsent) {
            entries.push(format!("{}:{row}", Value::from(id.as_str())));
            if row == ABSENT {
                self.sent.remove(&id);
            } else {
                self.sent.insert(id, row);
            }
        }
        format!("{{{}}}\n", entries.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(pairs: &[(&str, u8)]) -> Rows {
        let row = |(id, row): &(&str, u8)| ((*id).to_owned(), row.to_string());
        pairs.iter().map(row).collect()
    }

    #[test]
    fn a_new_list_sends_only_what_changed() {
        let mut differences = Differences::default();
        differences.replace("n", rows(&[("n/a", 1)]));
        differences.replace("p", rows(&[("p/a", 1), ("p/b", 1), ("p/c", 1)]));
        differences.take_line();
        differences.replace("p", rows(&[("p/a", 1), ("p/b", 2), ("p/d", 1)]));
        let line = differences.take_line();
        assert_eq!(line, "{\"p/b\":2,\"p/c\":null,\"p/d\":1}\n");
        assert_eq!(differences.take_line(), "{}\n");
    }

    #[test]
    fn a_field_is_found_only_in_its_table_and_not_in_text() {
        let mut differences = Differences::default();
        differences.set("p/a".into(), r#"{"a":{"b":"c","text":"\"c\":"}}"#.into());
        differences.take_line();
        assert!(differences.has_field("p", "b"));
        assert!(!differences.has_field("p", "c"));
        assert!(!differences.has_field("n", "b"));
    }

    #[test]
    fn a_row_that_comes_and_goes_between_two_lines_leaves_nothing() {
        let mut differences = Differences::default();
        differences.set("p/a".into(), "1".into());
        differences.remove("p/a".into());
        assert_eq!(differences.take_line(), "{}\n");
    }
}
