//! Finds the variables that an expression reads. Variables that a macro declares, like `x` in `l.all(x, x > 0)`, are
//! left out.

use std::collections::BTreeSet;

use super::parse::Expression;

impl Expression {
    /// Adds the variables that this expression reads to `found`. Skips the variables in `bound`, which the enclosing
    /// macros have declared.
    pub(super) fn collect_variables<'a>(
        &'a self,
        bound: &mut Vec<&'a str>,
        found: &mut BTreeSet<&'a str>,
    ) {
        match self {
            Self::Variable(name) => {
                if !bound.contains(&name.as_str()) {
                    found.insert(name);
                }
            }
            Self::List(items)
            | Self::Call {
                arguments: items, ..
            } => {
                for item in items {
                    item.collect_variables(bound, found);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries {
                    key.collect_variables(bound, found);
                    value.collect_variables(bound, found);
                }
            }
            Self::Field { target, .. }
            | Self::Has { target, .. }
            | Self::Not(target)
            | Self::Negative(target)
            | Self::Matches(target, _) => target.collect_variables(bound, found),
            Self::Item { target, index, .. } => {
                target.collect_variables(bound, found);
                index.collect_variables(bound, found);
            }
            Self::And(a, b) | Self::Or(a, b) | Self::Binary(_, a, b) => {
                a.collect_variables(bound, found);
                b.collect_variables(bound, found);
            }
            Self::Conditional(all) => all
                .iter()
                .for_each(|inner| inner.collect_variables(bound, found)),
            Self::Loop(inner) => {
                inner.collection.collect_variables(bound, found);
                let outer_len = bound.len();
                bound.push(&inner.item);
                bound.extend(inner.key.as_deref());
                for part in inner.condition.iter().chain([&inner.body]) {
                    part.collect_variables(bound, found);
                }
                bound.truncate(outer_len);
            }
            Self::Bind { name, value, body } => {
                value.collect_variables(bound, found);
                bound.push(name);
                body.collect_variables(bound, found);
                bound.pop();
            }
            Self::Null
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Uint(_)
            | Self::Double(_)
            | Self::Text(_)
            | Self::Bytes(_) => {}
        }
    }
}
