//! Measures the memory that the CEL expressions of webhooks and policies take when they are parsed.
//!
//! The length of an expression is a poor estimate. An expression may contain a regular expression of 12 bytes that
//! takes 256 KiB when compiled.

use kagero_store::View;
use serde_json::Value;

use super::parse_cache::ParseCache;
use crate::cel::{Patterns, Program};

/// The maximum memory of the parsed expressions of all objects of one kind, in bytes. Each node keeps the parsed
/// expressions in memory. The expressions of a typical policy take 30 KB.
pub(crate) const BYTES_MAX: usize = 32 << 20;
/// The fields that hold an expression.
const EXPRESSION_FIELDS: [&str; 3] = ["expression", "messageExpression", "valueExpression"];

/// The result of [`memory_bytes`] for each stored object.
static BYTES_CACHE: ParseCache<usize> = ParseCache::new();

/// The memory of an object's expressions, in bytes. Once the total exceeds [`BYTES_MAX`], the remaining expressions are
/// not counted.
pub(crate) fn memory_bytes(object: &Value) -> usize {
    let mut total = 0;
    add_bytes(&object["spec"], &mut total);
    add_bytes(&object["webhooks"], &mut total);
    total
}

/// The memory of the expressions of all stored objects whose keys begin with `prefix`, in bytes.
pub(crate) fn stored_memory_bytes(view: &View, prefix: &str) -> usize {
    let sizes = BYTES_CACHE.all(view, prefix, memory_bytes);
    sizes.iter().map(|size| **size).sum()
}

/// Adds the memory of all expressions in `value`, at any depth, to `total`.
fn add_bytes(value: &Value, total: &mut usize) {
    for text in EXPRESSION_FIELDS
        .iter()
        .filter_map(|field| value[*field].as_str())
    {
        if *total <= BYTES_MAX {
            let mut patterns = Patterns::default();
            // The parser records its memory use in `patterns`. Syntax errors are ignored here, because validation
            // reports them.
            drop(Program::parse(text, &mut patterns));
            *total += patterns.bytes;
        }
    }
    let items = value.as_array().into_iter().flatten();
    let members = value
        .as_object()
        .into_iter()
        .flat_map(serde_json::Map::values);
    for inner in items.chain(members) {
        add_bytes(inner, total);
    }
}
