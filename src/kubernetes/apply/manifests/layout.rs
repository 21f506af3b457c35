//! Decides which folders of a checkout are applications.

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::fnv;

use super::checkout::{CHART, Checkout, Inputs, is_within, join};

/// By Kustomize's convention, what lies in these is incomplete without an overlay.
const BASES: [&str; 2] = ["base", "bases"];

pub(super) enum Layout<'a> {
    /// The folder's own manifests, by their paths in the tree.
    Plain(Vec<&'a str>),
    Kustomization(Inputs),
    Chart(Inputs),
}

/// The paths and the contents of what a folder consists of. One without a layout has all files below it.
pub(super) fn files<'a>(
    checkout: &'a Checkout,
    path: &str,
    layout: Option<&'a Layout<'a>>,
) -> Vec<(&'a str, &'a [u8])> {
    let tree = checkout
        .tree
        .files
        .iter()
        .map(|(file, it)| (&**file, &**it));
    match layout {
        Some(Layout::Plain(files)) => files
            .iter()
            .map(|it| (*it, &*checkout.tree.files[*it]))
            .collect(),
        Some(Layout::Kustomization(inputs) | Layout::Chart(inputs)) => inputs
            .files
            .iter()
            .map(|(file, it)| (&**file, &**it))
            .collect(),
        None => tree
            .filter(|(file, _)| path == "." || is_within(file, path))
            .collect(),
    }
}

/// Changes with any of these [`files`].
pub(super) fn hash(files: &[(&str, &[u8])]) -> String {
    let pieces = files
        .iter()
        .flat_map(|(path, bytes)| [path.as_bytes(), b"\0", bytes, b"\0"]);
    format!("{:x}", pieces.fold(fnv::INITIAL_STATE, fnv::hash))
}

/// The applications by their paths in the tree, and the folders that are passed over.
pub(super) fn applications(checkout: &Checkout) -> (BTreeMap<String, Layout<'_>>, Vec<String>) {
    let tools: BTreeMap<_, _> = checkout
        .tool_folders()
        .map(|folder| (folder.clone(), checkout.inputs_of(&folder)))
        .collect();
    let (mut found, mut passed_over) = (BTreeMap::new(), Vec::new());
    let used: BTreeSet<_> = tools.values().flat_map(|it| it.files.keys()).collect();
    for path in checkout.tree.files.keys() {
        let located = checkout.locate(path);
        if !used.contains(&located) && !tools.keys().any(|folder| is_within(&located, folder)) {
            let folder = path.rsplit_once('/').map_or(".", |(folder, _)| folder);
            let plain = found.entry(folder.to_owned());
            if let Layout::Plain(files) = plain.or_insert(Layout::Plain(Vec::new())) {
                files.push(path);
            }
        }
    }
    for folder in tools.keys() {
        // Of two that use each other, or of one that uses a folder above it, the user is the application.
        let uses = |user: &str, other: &str| tools[user].folders.contains(other);
        let is_above = |other: &str| is_within(folder, other) && !uses(folder, other);
        let is_used = |other: &str| uses(other, folder) && !uses(folder, other);
        if tools
            .keys()
            .any(|other| other != folder && (is_above(other) || is_used(other)))
        {
            continue;
        }
        let path = checkout.in_tree(folder);
        let kustomization = checkout.kustomization_in(folder);
        let is_incomplete = match &kustomization {
            Some(file) => {
                checkout.value(file)["kind"] == "Component"
                    || path.split('/').any(|name| BASES.contains(&name))
            }
            None => checkout.value(&join(folder, CHART).unwrap_or_default())["type"] == "library",
        };
        let inputs = checkout.inputs_of(folder);
        if is_incomplete {
            passed_over.push(path.to_owned());
        } else if kustomization.is_some() {
            found.insert(path.to_owned(), Layout::Kustomization(inputs));
        } else {
            found.insert(path.to_owned(), Layout::Chart(inputs));
        }
    }
    (found, passed_over)
}
