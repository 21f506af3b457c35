//! Tells a watch of a custom resource that its CustomResourceDefinition has changed.
//!
//! A watch uses the definition that it began with, and keeps that definition's schemas in memory. So the watch ends
//! when the definition is changed or removed, and the client opens a new watch. Unlike in Kubernetes, a change of only
//! the metadata or the status also ends the watch, because Kagero parses the schemas again after each change.

use std::future::{pending, ready};
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use kagero_protocol::messages::Consistency;
use kagero_resource::Status;
use kagero_resource::custom::{DEFINITIONS, load_definition};
use kagero_resource::kinds::registry::AnyKind;
use kagero_store::Event;

use crate::context::Context;

/// A future that completes when a watch must end.
pub(crate) type DefinitionChange = LocalBoxFuture<'static, ()>;

/// A change that never happens.
pub(crate) fn never() -> DefinitionChange {
    Box::pin(pending())
}

/// Subscribes to the next change of the kind's definition. The change that marks the definition as terminating is
/// ignored, because the client must still see how the objects are deleted.
pub(crate) async fn subscribe(
    context: &Context,
    kind: &AnyKind,
) -> Result<DefinitionChange, Status> {
    let AnyKind::Custom(resource) = kind else {
        return Ok(never());
    };
    let definition = resource.definition();
    let name = format!("{}.{}", definition.plural, definition.group);
    let key = format!("{DEFINITIONS}/{name}");
    let view = context.view(Consistency::AtLeast(0)).await?;
    let is_current = view
        .get(&key)
        .is_some_and(|record| definition.is_parsed_from(&record.value));
    if !is_current {
        return Ok(Box::pin(ready(())));
    }
    let revision = view.revision();
    drop(view);
    let mut subscription = context.subscribe(key.clone(), revision).await?;
    let mut was_terminating = definition.terminating;
    // The future also completes if the subscription ends, because a change may then be missed.
    Ok(Box::pin(async move {
        let mut next_batch = Some(Arc::new(std::mem::take(&mut subscription.backlog)));
        while let Some(batch) = next_batch {
            // The subscription matches a key prefix, so it may also deliver the changes of other definitions.
            for event in batch.iter().filter(|event| *event.key == *key) {
                if was_terminating || !is_terminating(&name, event) {
                    return;
                }
                was_terminating = true;
            }
            drop(batch);
            next_batch = subscription.events.recv().await;
        }
    }))
}

/// Whether the definition still exists after the change, and is being deleted.
fn is_terminating(name: &str, event: &Event) -> bool {
    let record = event.current.as_ref();
    let definition = record.and_then(|record| load_definition(name, &record.value));
    definition.is_some_and(|definition| definition.terminating)
}
