//! [`LazyProgram`]: a CEL expression of a webhook or a policy, which is parsed when it first runs.
//!
//! A write that matches one policy reads all policies, but it must not wait until all their expressions are parsed.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde_json::Value;

use crate::cel::{CompileError, Program, Val};
use crate::schema::json::non_empty_str;

#[derive(Debug)]
pub(super) struct LazyProgram {
    pub(super) text: String,
    parsed: OnceLock<Result<Program, CompileError>>,
}

impl LazyProgram {
    /// Reads the expression in a field; `None` if the field is missing or empty.
    pub(super) fn read(parent: &Value, field: &str) -> Option<Self> {
        Some(Self {
            text: non_empty_str(&parent[field])?.to_owned(),
            parsed: OnceLock::new(),
        })
    }

    /// Like [`Program::run`]. Also fails if the expression is invalid, for example because it was stored by an older
    /// version with higher limits.
    pub(super) fn run<'a>(
        &'a self,
        variables: BTreeMap<&'a str, Val<'a>>,
        steps: &mut usize,
    ) -> Result<Val<'a>, String> {
        match self
            .parsed
            .get_or_init(|| Program::parse_standalone(&self.text))
        {
            Ok(program) => program.run(variables, steps),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_expression_is_not_parsed_before_it_runs() {
        let program = LazyProgram::read(&json!({"expression": "1 +"}), "expression").unwrap();
        assert!(program.parsed.get().is_none());
        let result = program.run(BTreeMap::new(), &mut 100);
        assert!(result.is_err_and(|error| error.starts_with("Syntax error")));
    }
}
