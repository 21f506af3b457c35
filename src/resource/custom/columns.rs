//! The table that `kubectl get` shows for a custom resource. The columns come from the definition's
//! `additionalPrinterColumns`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Resource;
use super::json_path::JsonPath;
use crate::resource::request::time::since;

/// The maximum total length of the texts in a row, in bytes. Longer texts are cut. Without this limit, each of 64 columns
/// could show a whole object.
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
    /// A JSON path. It is parsed for each cell, because a parsed path can take fifty times as much memory.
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
        let name = json!({
            "name": "Name",
            "type": "string",
            "format": "name",
            "description": "Unique within its namespace",
            "priority": 0,
        });
        let definition = |column: &Column| {
            json!({
                "name": column.name,
                "type": column.type_,
                "format": column.format,
                "description": column.description,
                "priority": column.priority,
            })
        };
        let columns = self.version().columns.iter().map(definition);
        std::iter::once(name).chain(columns).collect()
    }
}

/// The object's name, followed by one cell for each column. A cell is null if its value does not fit the column's type.
pub(super) fn cells(columns: &[Column], object: &Value, now: Timestamp) -> Vec<Value> {
    let mut bytes_left = ROW_BYTES_MAX;
    let cell = |column: &Column| {
        let value = JsonPath::parse(&column.path).and_then(|path| path.find(object));
        let value = value.unwrap_or(&Value::Null);
        match (column.type_.as_str(), value) {
            ("string", Value::String(text)) => text_cell(text, &mut bytes_left),
            ("string", value) if !value.is_null() && bytes_left > 0 => {
                text_cell(&value.to_string(), &mut bytes_left)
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

/// A cell with as much of the text as the row has room for.
fn text_cell(text: &str, bytes_left: &mut usize) -> Value {
    let mut end = text.len().min(*bytes_left);
    *bytes_left -= end;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_a_row_are_cut() {
        let column = |path: &str| Column {
            type_: "string".into(),
            path: path.into(),
            ..Column::age()
        };
        let object = json!({"short": [1], "long": "é".repeat(ROW_BYTES_MAX)});
        let columns = [".short", ".long", ".long", "."].map(column);
        let row = cells(&columns, &object, Timestamp::UNIX_EPOCH);
        let cut = "é".repeat((ROW_BYTES_MAX - 3) / 2);
        assert_eq!(json!(row), json!([null, "[1]", cut, "", null]));
    }
}
