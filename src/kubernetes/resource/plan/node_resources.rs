//! Makes an extended resource allocatable that a client adds to a Node's `capacity`, as a kubelet does.

use serde_json::Value;

use super::Context;
use crate::cache::nodes::INCARNATION;
use crate::cache::pods::is_extended;

/// Lets `allocatable` follow a client's change of `capacity`, unless the same write changes it too. A Node that no
/// process of Kagero has registered is left to whoever has made it.
pub(super) fn follow_capacity(ctx: &Context<'_>, node: &mut Value, stored: &Value) {
    if ctx.kind.built_in_kind() != "Node"
        || ctx.request.is_internal()
        || stored["metadata"]["annotations"][INCARNATION].is_null()
    {
        return;
    }
    let (before, capacity) = (&stored["status"], node["status"]["capacity"].clone());
    let Some(Value::Object(allocatable)) = node.pointer_mut("/status/allocatable") else {
        return;
    };
    let both = [&before["capacity"], &capacity].into_iter();
    let names = both.filter_map(Value::as_object).flat_map(|all| all.keys());
    for name in names.filter(|name| is_extended(name)) {
        let is_outdated = capacity[name] != before["capacity"][name]
            && allocatable.get(name) == before["allocatable"].get(name);
        if is_outdated || !allocatable.contains_key(name) {
            match capacity.get(name) {
                Some(amount) => allocatable.insert(name.clone(), amount.clone()),
                None => allocatable.remove(name),
            };
        }
    }
}
