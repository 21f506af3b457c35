//! Finds the variables that an expression reads. Variables that a macro declares, like `x` in `l.all(x, x > 0)`, are
//! left out.

use std::collections::BTreeSet;

use super::expression::Expression;

impl Expression {
    /// Adds the variables that this expression reads to `found`. Skips the variables in `locals`, which the enclosing
    /// macros have declared.
    pub(super) fn collect_variables<'a>(
        &'a self,
        locals: &mut Vec<&'a str>,
        found: &mut BTreeSet<&'a str>,
    ) {
        match self {
            Self::Variable(name) => {
                if !locals.contains(&name.as_str()) {
                    found.insert(name);
                }
            }
            Self::List(items)
            | Self::Call {
                arguments: items, ..
            } => {
                for item in items {
                    item.collect_variables(locals, found);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries {
                    key.collect_variables(locals, found);
                    value.collect_variables(locals, found);
                }
            }
            Self::Field { target, .. }
            | Self::Has { target, .. }
            | Self::Not(target)
            | Self::Negative(target)
            | Self::IfPresent(target) => target.collect_variables(locals, found),
            Self::Item { target, index, .. } => {
                target.collect_variables(locals, found);
                index.collect_variables(locals, found);
            }
            Self::And(a, b) | Self::Or(a, b) | Self::Binary(_, a, b) => {
                a.collect_variables(locals, found);
                b.collect_variables(locals, found);
            }
            Self::Conditional(operands) => operands
                .iter()
                .for_each(|inner| inner.collect_variables(locals, found)),
            Self::Loop(loop_macro) => {
                loop_macro.collection.collect_variables(locals, found);
                let outer_len = locals.len();
                locals.push(&loop_macro.item);
                locals.extend(loop_macro.key.as_deref());
                for part in loop_macro.condition.iter().chain([&loop_macro.body]) {
                    part.collect_variables(locals, found);
                }
                locals.truncate(outer_len);
            }
            Self::Bind { name, value, body } => {
                value.collect_variables(locals, found);
                locals.push(name);
                body.collect_variables(locals, found);
                locals.pop();
            }
            Self::Null
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Uint(_)
            | Self::Double(_)
            | Self::Text(_)
            | Self::Type(_)
            | Self::Bytes(_) => {}
        }
    }
}
