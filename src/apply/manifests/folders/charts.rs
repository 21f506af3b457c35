//! Puts the objects of k3s' `HelmChart`s in their place.

use std::collections::BTreeMap;

use super::{Content, Obstacle, Reader};
use crate::Object;
use crate::manifests::helm_chart;
use crate::parts::heirs::Unread;

impl Reader<'_> {
    /// Replaces each HelmChart by its objects, unless the cluster has a controller for it.
    pub(super) fn expand_charts(
        &mut self,
        contents: &mut BTreeMap<String, Content>,
        unread: impl Fn(&str) -> Unread,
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
            .filter_map(|(path, it)| Some((path, it.as_ref().err()?, unread(path))))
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
                        .find(|(.., it)| found.is_none() && it.names(kind, name))
                    {
                        Some((_, Obstacle::Unrendered, _)) => Err(Obstacle::Unrendered),
                        Some((path, ..)) => Err(format!(
                            "{path} may hold its {kind}, and cannot be read now"
                        )
                        .into()),
                        None => Ok(found),
                    }
                };
                results.push(self.render_chart(chart, find));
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
        chart: &Object,
        find: impl Fn(&str, &str) -> Result<Option<&'a Object>, Obstacle>,
    ) -> Content {
        let origin = format!("{}: {chart}", chart.origin());
        let rendering = helm_chart::rendering(chart, find, &self.context.capabilities);
        let rendering = rendering.map_err(|obstacle| match obstacle {
            Obstacle::Broken(why) => Obstacle::Broken(format!("{origin}: {why}")),
            Obstacle::Unrendered => obstacle,
        })?;
        let mut objects = self.render(&origin, rendering)?;
        for object in &mut objects {
            object.place(helm_chart::namespace(chart));
        }
        Ok(objects)
    }
}
