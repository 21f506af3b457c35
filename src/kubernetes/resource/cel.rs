//! The Common Expression Language (CEL), in which users of Kubernetes write validation and admission rules.
//! <https://cel.dev>
//!
//! This interpreter has CEL's operators and macros, and Kubernetes' functions: `cel/signatures.txt` lists them. Types
//! are checked when an expression is stored (`check`), but the evaluation does not rely on that.
//!
//! Untrusted clients may send expressions, so the interpreter counts evaluation steps and stops at a limit. Kagero does
//! not use the crate `cel`, because that crate has no such limit. For example, five nested `all` macros, each over ten
//! items, take a quarter of a second in that crate. A time limit would not help: a thread cannot be stopped, and
//! Kagero's simulation tests need deterministic results.

mod arithmetic;
mod authorizer;
mod authz_value;
mod check;
mod duration;
mod eval;
mod expression;
mod functions;
mod names;
mod parse;
mod steps;
#[cfg(test)]
mod tests;
mod text;
mod tokens;
mod typed;
mod types;
mod value;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub use super::custom::pattern::Patterns;
pub use authorizer::authorizer;
pub use authz_value::AuthzValue;
pub(super) use duration::parse_schema_duration;
use eval::Scope;
use expression::Expression;
pub use text::Text;
pub use typed::Typed;
pub(crate) use typed::{from_schema, has_own_type};
pub(crate) use types::Type;
pub use value::Val;

/// The longest result of a `messageExpression`, in bytes. A longer result is ignored, as in Kubernetes.
pub(super) const COMPUTED_MESSAGE_BYTES_MAX: usize = 5 << 10;

/// The maximum length of an expression in bytes, as in Kubernetes.
const TEXT_BYTES_MAX: usize = 100 * 1024;

/// A parsed expression.
#[derive(Debug)]
pub struct Program(Expression);

/// Why an expression cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The text is not a valid expression.
    #[error("Syntax error: {0}")]
    Syntax(String),
    /// The expression calls a function that this interpreter does not have.
    #[error("undeclared reference to the function '{0}'")]
    UnknownFunction(String),
    /// The expression reads a variable that does not exist.
    #[error("undeclared reference to '{0}'")]
    Undeclared(String),
}

impl Program {
    /// Parses an expression. Its regular expressions are compiled and stored in `patterns`. The memory of the parsed
    /// expression is also counted there, so all expressions that are parsed with the same `patterns` share one memory
    /// limit.
    pub fn parse(text: &str, patterns: &mut Patterns) -> Result<Self, CompileError> {
        if text.len() > TEXT_BYTES_MAX {
            let message = format!("an expression may have at most {TEXT_BYTES_MAX} bytes");
            return Err(CompileError::Syntax(message));
        }
        parse::parse(text, patterns).map(Self)
    }

    /// Parses an expression with a memory limit of its own.
    pub fn parse_standalone(text: &str) -> Result<Self, CompileError> {
        Self::parse(text, &mut Patterns::default())
    }

    /// Whether the expression reads this variable.
    pub fn uses(&self, variable: &str) -> bool {
        self.variables().contains(variable)
    }

    /// The variables that the expression reads, except variables that it declares itself, like `x` in `l.all(x, x > 0)`.
    fn variables(&self) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        self.0.collect_variables(&mut Vec::new(), &mut found);
        found
    }

    /// Parses an expression that may read only the variables in `declared`.
    pub fn parse_with_variables(text: &str, declared: &[&str]) -> Result<Self, CompileError> {
        let program = Self::parse_standalone(text)?;
        let is_known = |name: &&str| declared.contains(name) || eval::TYPE_NAMES.contains(name);
        let unknown = program.variables().into_iter().find(|name| !is_known(name));
        match unknown.map(str::to_owned) {
            Some(name) => Err(CompileError::Undeclared(name)),
            None => Ok(program),
        }
    }

    /// The type of the result if the variables have these types, or the first mistake in the types.
    pub(crate) fn check<'s>(
        &self,
        variables: &BTreeMap<&str, Type<'s>>,
    ) -> Result<Type<'s>, String> {
        check::type_of(&self.0, variables)
    }

    /// Like [`Self::check`], but also fails unless the result may have the type `expected`.
    pub(crate) fn check_result<'s>(
        &self,
        variables: &BTreeMap<&str, Type<'s>>,
        expected: &Type<'s>,
    ) -> Result<(), String> {
        let found = self.check(variables)?;
        match expected.join(&found) {
            Some(_) => Ok(()),
            None => Err(format!("must evaluate to {expected} but got {found}")),
        }
    }

    /// Evaluates the expression. `steps` is the budget: evaluation decreases it, and fails when it is used up.
    pub fn run<'a>(
        &'a self,
        variables: BTreeMap<&'a str, Val<'a>>,
        steps: &mut usize,
    ) -> Result<Val<'a>, String> {
        Scope::new(variables, steps).eval(&self.0)
    }
}

/// Wraps any JSON value so that it can be the value of a CEL variable.
pub fn from_json(value: &Value) -> Val<'_> {
    Val::from(value)
}
