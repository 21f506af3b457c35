//! The table that `kubectl get` shows for a custom resource. The columns come from the definition's
//! `additionalPrinterColumns`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Resource;
use super::json_path::JsonPath;
use crate::resource::request::time::since;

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
    pub path: JsonPath,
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
            path: JsonPath::parse(".metadata.creationTimestamp").unwrap_or_default(),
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
    let cell = |column: &Column| {
        let value = column.path.find(object).unwrap_or(&Value::Null);
        match (column.type_.as_str(), value) {
            ("string", value) if !value.is_string() && !value.is_null() => value.to_string().into(),
            ("integer", Value::Number(number)) => {
                let integer = number.as_i64();
                json!(integer.or_else(|| number.as_f64().map(|number| number as i64)))
            }
            ("string", Value::String(_))
            | ("number", Value::Number(_))
            | ("boolean", Value::Bool(_)) => value.clone(),
            ("date", Value::String(_)) => since(value, now).into(),
            _ => Value::Null,
        }
    };
    let name = object["metadata"]["name"].clone();
    std::iter::once(name)
        .chain(columns.iter().map(cell))
        .collect()
}
