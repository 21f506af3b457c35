//! The names under which services find each other. Each becomes a Service, or an alias of one. All names of a
//! service give one lasting address.

use std::collections::{BTreeMap, BTreeSet};

use kagero_resource::cache::dns_aliases::{self, ALIASES, ALIASES_MAX, NETWORK_ALIASES};
use kagero_resource::cache::lasting_address::{ALL_PORTS, RESOLVES_TO, holder_name};
use kagero_resource::request::names::dns_1035_label_error;
use serde_json::{Value, json};

use super::output::{NAME_BYTES_MAX, dns_label, push, selecting, short_hash};
use super::{Field, Output, Pod, Service, networks, ports};

const RULE: &str = "a name in DNS has only letters, digits, `-`, `_` and inner dots";

/// The name of a service's objects and of its container.
pub fn object_name(key: &str) -> String {
    if key.len() <= NAME_BYTES_MAX && dns_1035_label_error(key).is_none() {
        return key.to_owned();
    }
    let mut name = dns_label(key);
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        name.insert_str(0, "s-");
    }
    if name.len() > NAME_BYTES_MAX {
        let hash = short_hash(key);
        name = format!("{}-{hash}", &name[..NAME_BYTES_MAX - 1 - hash.len()]);
    }
    name
}

pub fn translate(services: &[Service<'_>], output: &mut Output) {
    let mut owners = BTreeMap::new();
    let mut names = BTreeMap::<&str, BTreeMap<String, Field<'_>>>::new();
    let mut add = |origin, name: &str, key| {
        let name = name.to_ascii_lowercase();
        if !dns_aliases::is_name(&name) {
            return Err(RULE.to_owned());
        }
        match *owners.entry(name.clone()).or_insert(key) {
            owner if owner == key => drop(names.entry(key).or_default().insert(name, origin)),
            owner => {
                return Err(format!(
                    "{name:?} names the service {owner} in the whole project"
                ));
            }
        }
        Ok(())
    };
    for service in services {
        for name in [service.key, &service.name] {
            if let Err(reason) = add(service.field.clone(), name, service.key) {
                service
                    .field
                    .refuse(format!("{reason}; rename the service"));
            }
        }
    }
    for (field, alias, service) in aliases(services) {
        if let Err(reason) = add(field.clone(), alias, service.key) {
            field.refuse(format!("{reason}; choose another alias"));
        }
    }
    // Most files set these only for `docker ps` and prompts.
    for service in services {
        for field in ["container_name", "hostname"].map(|key| service.field.get(key)) {
            if let Some(name) = field.text()
                && let Err(reason) = add(field.clone(), name, service.key)
            {
                field.warn(format!(
                    "other services must use {:?} to reach this one: {reason}",
                    service.key
                ));
            }
        }
    }
    for service in services {
        for (link, key, alias) in links(&service.field) {
            let name = format!("{alias}.{}", links_label(&service.field));
            match (services.iter().find(|it| it.key == key), owners.get(&alias)) {
                (None, _) => link.refuse("names no service; remove the link"),
                _ if !dns_aliases::is_name(&name) => {
                    link.refuse(format!("{RULE}; choose another alias"));
                }
                // A resolver asks for the project's names first.
                (_, Some(owner)) if *owner != key => link.refuse(format!(
                    "{alias:?} names the service {owner} in the whole project; choose another alias"
                )),
                (Some(other), _) => drop(names.entry(other.key).or_default().insert(name, link)),
            }
        }
    }
    for service in services {
        let mut names = names.remove(service.key).unwrap_or_default();
        let tasks = format!("tasks.{}", service.key.to_ascii_lowercase());
        if !owners.contains_key(&tasks) {
            names.insert(tasks, service.field.clone());
        }
        add_services(service, &names, output);
    }
}

/// The aliases of `links` are in a domain of their own, which only the services with these links search.
pub fn search_links(service: &Service<'_>, pod: &mut Pod<'_>, namespace: &str) {
    if !links(&service.field).is_empty() {
        let domain = format!(
            "{}.{namespace}.svc.cluster.local",
            links_label(&service.field)
        );
        push(&mut pod.spec["dnsConfig"]["searches"], domain.into());
    }
}

/// Each link that gives a further name, with the key of the linked service and that name.
fn links<'a>(service: &Field<'a>) -> Vec<(Field<'a>, &'a str, String)> {
    let items = service.get("links").items().into_iter();
    let split = |link: Field<'a>| {
        let (key, alias) = link.text()?.split_once(':')?;
        (key != alias).then(|| (link, key, alias.to_ascii_lowercase()))
    };
    items.filter_map(split).collect()
}

/// It follows the links, and not the service's name, so that the twin of `run` has the same.
fn links_label(service: &Field<'_>) -> String {
    format!(
        "links-{}",
        short_hash(&service.get("links").value.to_string())
    )
}

fn add_services(service: &Service<'_>, names: &BTreeMap<String, Field<'_>>, output: &mut Output) {
    let mut object = selecting(service, spec(service));
    object["metadata"]["annotations"][RESOLVES_TO] = add_lasting_address(service, output).into();
    let (fit, unfit): (Vec<_>, Vec<_>) = names
        .iter()
        .partition(|(name, _)| dns_1035_label_error(name).is_none());
    let unfit: BTreeSet<_> = unfit.into_iter().map(|(name, _)| name.clone()).collect();
    let shared = shared_names(service);
    for (name, origin) in fit {
        let mut object = object.clone();
        for (key, list) in [(ALIASES, &unfit), (NETWORK_ALIASES, &shared)] {
            if list.len() > ALIASES_MAX {
                origin.refuse(format!("has over {ALIASES_MAX} names; remove some aliases"));
            }
            if *name == service.name && !list.is_empty() {
                object["metadata"]["annotations"][key] =
                    Vec::from_iter(list.clone()).join(" ").into();
            }
        }
        output.add(origin, "Service", name, object);
    }
}

/// What other projects call the service, each as `NAME.NETWORK`.
fn shared_names(service: &Service<'_>) -> BTreeSet<String> {
    let field = &service.field;
    let project = field.top("name").text().unwrap_or_default();
    let container = format!("{project}-{}-1", service.key);
    let container = field.get("container_name").text().unwrap_or(&container);
    let mut shared = BTreeSet::new();
    for (key, network) in networks::shared(field) {
        let mut names = field.get("networks").get(key).get("aliases").texts();
        names.extend([service.key, container]);
        names.extend(field.get("hostname").text());
        names.retain(|name| dns_aliases::is_name(name) && !name.contains('.'));
        let full_name = |name: &&str| format!("{}.{network}", name.to_ascii_lowercase());
        shared.extend(names.iter().map(full_name));
    }
    shared
}

/// The further names from `networks`, each with its key and the service that it names.
fn aliases<'a>(services: &'a [Service<'a>]) -> Vec<(Field<'a>, &'a str, &'a Service<'a>)> {
    let mut aliases = Vec::new();
    for service in services {
        for (_, network) in service.field.get("networks").entries() {
            for field in network.get("aliases").items() {
                aliases.extend(field.text().map(|alias| (field, alias, service)));
            }
        }
    }
    aliases
}

/// Adds the Service with the one address of the service's pods, and returns its name. `None` for `dnsrr`.
fn add_lasting_address(service: &Service<'_>, output: &mut Output) -> Option<String> {
    if endpoint_mode(service) == Some("dnsrr") {
        return None;
    }
    // A Service with an address must list a port. This one is `discard`.
    let mut object = selecting(service, json!({"ports": [{"port": 9}]}));
    object["metadata"]["annotations"][ALL_PORTS] = "true".into();
    let name = holder_name(&service.pod_name);
    output.add(&service.field, "Service", &name, object);
    Some(name)
}

fn endpoint_mode<'a>(service: &Service<'a>) -> Option<&'a str> {
    let mode = service.field.get("deploy").get("endpoint_mode");
    mode.one_of(&["vip", "dnsrr"])
}

/// The Service of a name lists the pods. A node that ignores [`RESOLVES_TO`] answers with it, so it has cluster IPs only if
/// the file tells the ports.
fn spec(service: &Service<'_>) -> Value {
    let ports = ports::inner(service);
    let is_exposed = service.field.get("expose").is_set();
    if ports.is_empty() || !endpoint_mode(service).map_or(is_exposed, |mode| mode == "vip") {
        return json!({"clusterIP": "None", "publishNotReadyAddresses": service.is_single().then_some(true)});
    }
    json!({"ports": ports, "publishNotReadyAddresses": service.serves_while_unhealthy()})
}

#[cfg(test)]
mod tests;
