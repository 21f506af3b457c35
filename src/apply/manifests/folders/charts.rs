//! Puts the objects that the tools have printed in their place, also those of k3s' `HelmChart`s.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Content, Obstacle, Reader};
use crate::Object;
use crate::manifests::checkout::words;
use crate::manifests::rendering::{Rendering, without};
use crate::manifests::traefik_config;
use crate::manifests::{NAMESPACE_DEFAULT, helm_chart};
use crate::random::derived::renew_hashes;

impl Reader<'_> {
    /// The objects of a folder that is a chart or a Kustomization.
    pub(super) fn render(&mut self, path: &str, rendering: Rendering) -> Content {
        self.objects_from([path, path, NAMESPACE_DEFAULT], rendering)
    }

    fn objects_from(
        &mut self,
        [folder, origin, namespace]: [&str; 3],
        mut rendering: Rendering,
    ) -> Content {
        folder.clone_into(&mut rendering.folder);
        let origin = format!("{origin} ({})", rendering.tool.name());
        let results = &self.context.results;
        let result = results.get(&rendering);
        let is_change = rendering.is_repeated && results.memory.is_change(&rendering);
        self.renderings.insert(Arc::new(rendering));
        let printed = result.ok_or(Obstacle::Unrendered)?;
        let printed = printed.map_err(|it| format!("{origin}: {}", without(&it, &self.hidden)))?;
        let mut objects = printed.objects(&origin, &mut self.bytes_left)?;
        if is_change {
            renew_hashes(&mut objects);
        }
        for object in &mut objects {
            object.place(namespace);
            results.memory.recall(object);
        }
        Ok(objects)
    }

    /// Replaces each HelmChart by its objects, unless the cluster has a controller for it.
    pub(super) fn expand_charts<'f>(
        &mut self,
        contents: &mut BTreeMap<String, Content>,
        files: impl Fn(&str) -> Vec<(&'f str, &'f [u8])>,
    ) {
        let served = format!("{}/v1/{}", helm_chart::GROUP, helm_chart::CHART);
        let all = || contents.values().flatten().flatten();
        let is_of_k3s = |it: &Object| it.reference.group() == helm_chart::GROUP;
        let is_defined = |it: &Object| all().any(|definition| definition.defines(it));
        if self.context.capabilities.api_versions.contains(&served)
            || all().find(|it| is_of_k3s(it)).is_none_or(is_defined)
        {
            return;
        }
        let unknown: Vec<_> = contents
            .iter()
            .filter_map(|(path, it)| Some((path, it.as_ref().err()?, files(path))))
            .collect();
        let mut expanded = Vec::new();
        for (path, objects) in contents
            .iter()
            .filter_map(|(path, it)| Some((path, it.as_ref().ok()?)))
        {
            let mut results = Vec::new();
            for chart in objects
                .iter()
                .filter(|it| helm_chart::is(it, helm_chart::CHART))
            {
                let find = |kind: &str, name: &str| {
                    let wanted = (kind, &*chart.reference.namespace, name);
                    let found = all().find(|it| {
                        (
                            &*it.reference.kind,
                            &*it.reference.namespace,
                            &*it.reference.name,
                        ) == wanted
                    });
                    match unknown
                        .iter()
                        .find(|(.., it)| found.is_none() && may_hold(it, kind, name))
                    {
                        Some((_, Obstacle::Unrendered, _)) => Err(Obstacle::Unrendered),
                        Some((path, ..)) => Err(format!(
                            "{path} may hold its {kind}, and cannot be read now"
                        )
                        .into()),
                        None => Ok(found),
                    }
                };
                results.push(self.render_chart(path, chart, find));
            }
            for config in objects
                .iter()
                .filter(|it| helm_chart::is(it, helm_chart::CONFIG))
            {
                let name =
                    |it: &Object| [it.reference.namespace.clone(), it.reference.name.clone()];
                if !all()
                    .any(|it| helm_chart::is(it, helm_chart::CHART) && name(it) == name(config))
                {
                    self.skipped
                        .push(format!("{config}, which has no HelmChart here"));
                    results.extend(traefik_config::access_rule(config).map(|it| Ok(vec![it])));
                }
            }
            expanded.push((
                path.clone(),
                results.into_iter().collect::<Result<Vec<_>, _>>(),
            ));
        }
        for (path, rendered) in expanded {
            let own = contents.remove(&path).into_iter().flatten().flatten();
            let is_replaced = |it: &Object| {
                helm_chart::is(it, helm_chart::CHART) || helm_chart::is(it, helm_chart::CONFIG)
            };
            let own = own.filter(|it| !is_replaced(it));
            contents.insert(
                path,
                rendered.map(|it| own.chain(it.into_iter().flatten()).collect()),
            );
        }
    }

    fn render_chart<'a>(
        &mut self,
        folder: &str,
        chart: &Object,
        find: impl Fn(&str, &str) -> Result<Option<&'a Object>, Obstacle>,
    ) -> Content {
        let origin = format!("{}: {chart}", chart.origin());
        let rendering = helm_chart::rendering(chart, find, &self.context.capabilities);
        let rendering = rendering.map_err(|obstacle| match obstacle {
            Obstacle::Broken(why) => Obstacle::Broken(format!("{origin}: {why}")),
            Obstacle::Unrendered => obstacle,
        })?;
        self.objects_from([folder, &origin, helm_chart::namespace(chart)], rendering)
    }
}

/// Without its values a chart would undo its settings, so any doubt counts.
fn may_hold(files: &[(&str, &[u8])], kind: &str, name: &str) -> bool {
    files.iter().any(|(_, bytes)| {
        let text = String::from_utf8_lossy(bytes);
        text.contains(kind) && words(&text).any(|it| it == name)
    })
}
