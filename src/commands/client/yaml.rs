//! Writes YAML. `kagero_resource::schema::document::yaml` reads it.

use serde_json::Value;

/// Formats a value. Each text stays on its key's line, where `grep` finds it.
pub fn to_text(value: &Value) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).expect("a JSON value has a YAML form")
}

#[cfg(test)]
mod tests {
    use kagero_resource::schema::document::from_yaml;
    use serde_json::json;

    use super::*;

    #[test]
    fn names_that_resemble_other_types_stay_text() {
        let list = json!([
            "no", "on", "y", "007", "09", "1_000", "0X1", "1.10", "~", 7, true
        ]);
        let value = json!({"a": list, "80": "http"});
        assert_eq!(from_yaml(to_text(&value).as_bytes()).unwrap().value, value);
        let key = "k".repeat(300);
        assert_eq!(to_text(&json!({"key": key})), format!("key: {key}\n"));
    }
}
