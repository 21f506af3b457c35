//! The table that `kubectl get` shows for a custom resource. The columns come from the `additionalPrinterColumns` of
//! its CustomResourceDefinition.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Resource;
use super::json_path::JsonPath;
use crate::request::time::since;

/// The maximum total length of the texts in a row, in bytes. Longer texts are cut. Without this limit, each of up to 64
/// columns could show the whole object.
const ROW_BYTES_MAX: usize = 16 << 10;

/// A column of a table.
#[derive(Debug)]
pub(super) struct Column {
    pub name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub type_: String,
    pub format: String,
    pub description: String,
    /// Columns with a priority above 0 are shown only with `-o wide`.
    pub priority: i32,
    /// The JSON path to the column's value. It is stored as text and parsed again for each cell, because a parsed path
    /// can take fifty times as much memory as its text.
    pub path: String,
}

impl Column {
    /// The column `Age`, which is the default if a definition lists no columns.
    pub(super) fn age() -> Self {
        Self {
            name: "Age".into(),
            type_: "date".into(),
            format: String::new(),
            description: "Time since the object was created".into(),
            priority: 0,
            path: ".metadata.creationTimestamp".into(),
        }
    }
}

impl Resource {
    /// The `columnDefinitions` of this resource's table.
    pub fn column_definitions(&self) -> Value {
        let name_column = json!({
            "name": "Name",
            "type": "string",
            "format": "name",
            "description": "Unique within its namespace",
            "priority": 0,
        });
        let column_json = |column: &Column| {
            json!({
                "name": column.name,
                "type": column.type_,
                "format": column.format,
                "description": column.description,
                "priority": column.priority,
            })
        };
        let columns = self.version().columns.iter().map(column_json);
        std::iter::once(name_column).chain(columns).collect()
    }
}

/// The object's name, followed by one cell for each column. A cell is null if its value does not fit the column's type.
pub(super) fn cells(columns: &[Column], object: &Value, now: Timestamp) -> Vec<Value> {
    let mut remaining_bytes = ROW_BYTES_MAX;
    let cell = |column: &Column| {
        let value = JsonPath::parse(&column.path).and_then(|path| path.find(object));
        let value = value.unwrap_or(&Value::Null);
        match (column.type_.as_str(), value) {
            ("string", Value::String(text)) => text_cell(text, &mut remaining_bytes),
            ("string", value) if !value.is_null() && remaining_bytes > 0 => {
                text_cell(&value.to_string(), &mut remaining_bytes)
            }
            ("integer", Value::Number(number)) => {
                let integer = number.as_i64();
                json!(integer.or_else(|| number.as_f64().map(|number| number as i64)))
            }
            ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
            ("date", Value::String(_)) => since(value, now).into(),
            _ => Value::Null,
        }
    };
    let name = object["metadata"]["name"].clone();
    std::iter::once(name)
        .chain(columns.iter().map(cell))
        .collect()
}

/// A cell with at most `remaining_bytes` bytes of the text. Subtracts the used bytes from `remaining_bytes`.
fn text_cell(text: &str, remaining_bytes: &mut usize) -> Value {
    let mut end = text.len().min(*remaining_bytes);
    *remaining_bytes -= end;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_cut_at_the_size_limit_of_a_row() {
        let column = |path: &str| Column {
            type_: "string".into(),
            path: path.into(),
            ..Column::age()
        };
        let object = json!({"short": [1], "long": "é".repeat(ROW_BYTES_MAX)});
        let columns = [".short", ".long", ".long", "."].map(column);
        let row = cells(&columns, &object, Timestamp::UNIX_EPOCH);
        let cut_text = "é".repeat((ROW_BYTES_MAX - "[1]".len()) / "é".len());
        assert_eq!(json!(row), json!([null, "[1]", cut_text, "", null]));
    }
}
