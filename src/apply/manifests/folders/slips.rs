//! Slips that look like a removal, or like a new application. Only the last commit's paths tell them apart.

use std::collections::{BTreeMap, BTreeSet};

use super::{Content, Reader};
use crate::manifests::checkout::is_within;
use crate::manifests::layout::Layout;
use crate::manifests::record::path_hash;
use crate::manifests::tree::has_manifest_name;

/// Marks after a path, among those whose hashes the record keeps: a tool renders it; it is a part of another folder.
const RENDERED: &str = "\0rendered";
const USED: &str = "\0used";

impl Reader<'_> {
    /// Returns the paths that stand for all below them.
    pub(super) fn refuse_slips(
        &mut self,
        layouts: &BTreeMap<String, Layout<'_>>,
        contents: &mut BTreeMap<String, Content>,
    ) -> Vec<String> {
        let (checkout, before) = (self.checkout, &self.context.before);
        let former: BTreeSet<_> = before.path_hashes.split(' ').collect();
        let was = |path: &str, mark: &str| former.contains(&*path_hash(&format!("{path}{mark}")));
        let is_rendered = |path: &str| !matches!(layouts.get(path), None | Some(Layout::Plain(_)));
        let mut covering = Vec::new();
        for folder in before.folders.iter().filter(|it| was(&it.path, RENDERED)) {
            let path = &folder.path;
            let is_inside = |other: &str| path == "." || is_within(other, path);
            let left = self
                .skipped
                .iter()
                .find(|it| is_inside(it) && checkout.tree.files.contains_key(*it));
            if is_rendered(path) {
                if folder.objects > 0 && matches!(contents.get(path), Some(Ok(it)) if it.is_empty())
                {
                    let why = format!(
                        "{path} had objects, but its tool prints none. Repair it, or delete the folder to prune them"
                    );
                    contents.insert(path.clone(), Err(why.into()));
                }
            } else if let Some(left) = left {
                let why = format!(
                    "{path} has lost its kustomization.yaml or Chart.yaml, but still has {left}. Bring that back, or delete the tool's other files too"
                );
                contents.retain(|other, _| !is_inside(other));
                contents.insert(path.clone(), Err(why.into()));
                self.manifests.push(format!("{path}{RENDERED}"));
                covering.push(path.clone());
            }
        }
        // A base must not be applied by itself because its overlay cannot be read.
        let is_unreadable = |folder: String| {
            checkout
                .kustomization_in(&folder)
                .is_some_and(|it| !checkout.value(&it).is_object())
        };
        let may_hide_bases = !covering.is_empty() || checkout.tool_folders().any(is_unreadable);
        for folder in checkout.tool_folders() {
            let path = checkout.in_tree(&folder);
            let is_used = !is_rendered(path) || (may_hide_bases && was(path, USED));
            if is_used && is_rendered(path) {
                contents.remove(path);
            }
            self.manifests
                .push(format!("{path}{}", if is_used { USED } else { RENDERED }));
        }
        covering.extend(self.refuse_newly_skipped(contents));
        covering
    }

    /// For example, `curl -o` has saved "404: Not Found", which is valid YAML. Or a folder has become a link. Returns
    /// the paths that stand for all below them.
    fn refuse_newly_skipped(&mut self, contents: &mut BTreeMap<String, Content>) -> Vec<String> {
        let former: BTreeSet<_> = self.context.before.path_hashes.split(' ').collect();
        let mut covering = Vec::new();
        for path in self
            .skipped
            .extract_if(.., |path| former.contains(&*path_hash(path)))
        {
            let why = format!(
                "{path} held objects, but would be skipped. Repair it, or delete it to prune its objects"
            );
            let is_file = has_manifest_name(&path);
            let folder = path.rsplit_once('/').map_or(".", |(folder, _)| folder);
            contents.insert(
                if is_file { folder } else { &path }.to_owned(),
                Err(why.into()),
            );
            covering.extend((!is_file).then(|| path.clone()));
            self.manifests.push(path);
        }
        covering
    }
}
