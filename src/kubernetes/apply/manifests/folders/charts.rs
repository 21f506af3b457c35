//! Puts the objects that the tools have printed in their place, also those of k3s' `HelmChart`s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Content, Obstacle, Reader};
use crate::manifests::record::Record;
use crate::manifests::rendering::{Rendering, without};
use crate::manifests::traefik_config;
use crate::manifests::{NAMESPACE_DEFAULT, helm_chart};
use crate::{Object, Reference};

/// The HelmChartConfigs of each folder, as `NAMESPACE/NAME`. The namespace "" stands for any.
type Configs = BTreeMap<String, BTreeSet<String>>;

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
        self.renderings.insert(Arc::new(rendering));
        let printed = result.ok_or(Obstacle::Unrendered)?;
        let printed = printed.map_err(|it| format!("{origin}: {}", without(&it, &self.hidden)))?;
        let mut objects = printed.objects(&origin, &mut self.bytes_left)?;
        if printed.hashes.is_incomplete {
            self.warnings.push(format!(
                "{origin}: the password of a hash is not among the chart's values, so that hash stays as the cluster has it. If you change the password, delete the object with the hash"
            ));
        }
        for object in &mut objects {
            object.place(namespace);
            results.memory.recall(object);
        }
        Ok(objects)
    }

    /// Replaces each HelmChart by its objects, unless the cluster has a controller for it.
    pub(super) fn expand_charts(
        &mut self,
        contents: &mut BTreeMap<String, Content>,
        configs: &Configs,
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
            .filter_map(|(path, it)| Some((path, it.as_ref().err()?)))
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
                    if found.is_some() {
                        return Ok(found);
                    } else if unknown.iter().any(|(_, it)| **it == Obstacle::Unrendered) {
                        return Err(Obstacle::Unrendered);
                    }
                    // Without its HelmChartConfig a chart would undo its settings.
                    let names = [&*chart.reference.namespace, ""].map(|it| format!("{it}/{name}"));
                    let is_owner = |folder: &str| {
                        kind == helm_chart::CONFIG
                            && names.iter().any(|it| configs[folder].contains(it))
                    };
                    match unknown.iter().find(|(folder, _)| is_owner(folder)) {
                        Some((folder, _)) => Err(may_hold_config(folder).into()),
                        None => Ok(None),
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

/// A folder that cannot be read has those that it is recorded with, and those in its `sound` files. If it `has_changed`,
/// it also holds those that have vanished, because they may have moved into it.
pub(super) fn configs(
    contents: &BTreeMap<String, Content>,
    before: &Record,
    has_changed: impl Fn(&str) -> bool,
    sound: impl Fn(&str) -> Vec<Reference>,
) -> Configs {
    let name = |it: &Reference| {
        let is_config = (it.group(), &*it.kind) == (helm_chart::GROUP, helm_chart::CONFIG);
        is_config.then(|| format!("{}/{}", it.namespace, it.name))
    };
    let declared = |objects: &[Object]| -> BTreeSet<_> {
        objects
            .iter()
            .filter_map(|it| name(&it.reference))
            .collect()
    };
    let mut configs: Configs = (contents.iter())
        .map(|(path, it)| (path.clone(), it.as_deref().map_or_default(declared)))
        .collect();
    let is_unread = |path: &str| contents.get(path).is_some_and(Result::is_err);
    let vanished: Vec<_> = (before.folders.iter())
        .filter(|it| !is_unread(&it.path))
        .flat_map(|it| &it.chart_configs)
        .filter(|name| !configs.values().any(|it| it.contains(*name)))
        .collect();
    for (path, own) in configs.iter_mut().filter(|(path, _)| is_unread(path)) {
        own.extend(sound(path).iter().filter_map(name));
        if has_changed(path) {
            own.extend(vanished.iter().copied().cloned());
        }
        for folder in &before.folders {
            if folder.path == *path {
                own.extend(folder.chart_configs.iter().cloned());
            }
            // A record of c41cf81e has only these words, in the problem of the chart's folder.
            if folder
                .problem
                .ends_with(&format!(": {}", may_hold_config(path)))
            {
                let charts = contents.get(&folder.path).into_iter().flatten().flatten();
                let charts = charts.filter(|it| {
                    helm_chart::is(it, helm_chart::CHART)
                        && folder.problem.contains(&format!("{it}: "))
                });
                own.extend(
                    charts.map(|it| format!("{}/{}", it.reference.namespace, it.reference.name)),
                );
            }
        }
    }
    configs
}

fn may_hold_config(folder: &str) -> String {
    format!("{folder} may hold its HelmChartConfig, and cannot be read now")
}
