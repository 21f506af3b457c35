//! Compares a checkout with what the record says of the last one: an owner whose files are there, but are no longer
//! read, has not given up its objects.

use std::collections::{BTreeMap, BTreeSet};

use super::{Content, Reader};
use crate::manifests::checkout::is_within;
use crate::manifests::layout::Layout;
use crate::manifests::record::{Role, path_hash};
use crate::manifests::tree::{has_manifest_name, held_objects};

impl Reader<'_> {
    /// Fails each such owner, and notes the roles for the next commit.
    pub(super) fn fail_unread_owners(
        &mut self,
        layouts: &BTreeMap<String, Layout<'_>>,
        passed_over: &[String],
        contents: &mut BTreeMap<String, Content>,
    ) {
        let (checkout, before) = (self.checkout, &self.context.before);
        let former: BTreeSet<_> = before.path_hashes.split(' ').collect();
        let was = |path: &str, role: Role| former.contains(&*path_hash(&role.mark(path)));
        let is_rendered = |path: &str| !matches!(layouts.get(path), None | Some(Layout::Plain(_)));
        let mut has_unread_tool = checkout.tool_folders().any(|folder| {
            let file = checkout.kustomization_in(&folder);
            file.is_some_and(|it| !checkout.value(&it).is_object())
        });
        let mut failures = BTreeMap::new();
        // For example, `curl -o` has saved "404: Not Found", which is valid YAML. Or a folder has become a link.
        let was_read =
            |it: &mut String| !passed_over.contains(it) && former.contains(&*path_hash(it));
        for path in self.skipped.extract_if(.., was_read) {
            let folder = path.rsplit_once('/').map_or(".", |(folder, _)| folder);
            let owner = if has_manifest_name(&path) {
                folder
            } else {
                &path
            };
            failures.insert(owner.to_owned(), held_objects(&path));
            self.manifests.push(path);
        }
        for owner in &before.folders {
            let path = &owner.path;
            let is_inside = |other: &str| path == "." || is_within(other, path);
            let is_left = |it: &&String| is_inside(it) && checkout.tree.files.contains_key(*it);
            let is_above = |it: &&String| *it == "." || is_within(path, it);
            // A record of c41cf81e may list an unused base that never was an application.
            let is_known = owner.objects > 0 || !owner.failed_with.is_empty();
            let mut unused = passed_over
                .iter()
                .filter(|_| is_known && !layouts.contains_key(path));
            let why = if let Some(above) = unused.find(is_above) {
                held_objects(above)
            } else if !was(path, Role::Rendered) {
                continue;
            } else if is_rendered(path) {
                if owner.objects == 0
                    || !matches!(contents.get(path), Some(Ok(it)) if it.is_empty())
                {
                    continue;
                }
                format!(
                    "{path} had objects, but its tool prints none. Repair it, or delete the folder to prune them"
                )
            } else if let Some(left) = self.skipped.iter().find(is_left) {
                contents.retain(|other, _| !is_inside(other));
                self.manifests.push(Role::Rendered.mark(path));
                has_unread_tool = true;
                format!(
                    "{path} has lost its kustomization.yaml or Chart.yaml, but still has {left}. Bring that back, or delete the tool's other files too"
                )
            } else {
                continue;
            };
            failures.insert(path.clone(), why);
        }
        // A base must not be applied by itself because its overlay cannot be read.
        for folder in checkout.tool_folders() {
            let path = checkout.in_tree(&folder);
            let is_used = !is_rendered(path) || (has_unread_tool && was(path, Role::Used));
            if is_used && is_rendered(path) {
                contents.remove(path);
            }
            let role = if is_used { Role::Used } else { Role::Rendered };
            self.manifests.push(role.mark(path));
        }
        contents.extend(
            failures
                .into_iter()
                .map(|(path, why)| (path, Err(why.into()))),
        );
    }
}
