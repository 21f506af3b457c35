//! The names under which services find each other. Each becomes a Service.

use std::collections::BTreeMap;

use kagero_resource::request::names::dns_1035_label_error;
use serde_json::{Value, json};

use super::output::{NAME_BYTES_MAX, dns_label};
use super::{Field, Output, Service, ports};

const RULE: &str = "a name in a cluster starts with a letter, and has only lower-case letters, digits and inner hyphens";

pub fn translate(services: &[Service<'_>], output: &mut Output) {
    let mut owners = BTreeMap::new();
    let mut add = |origin: &Field<'_>, name: &str, service: &Service<'_>| {
        let name = name.to_ascii_lowercase();
        if dns_1035_label_error(&name).is_some() {
            return Err(RULE.to_owned());
        }
        let owner = owners
            .entry(name.clone())
            .or_insert_with(|| service.name.to_owned());
        if owner != service.name {
            return Err(format!(
                "{name:?} names the service {owner} in the whole project"
            ));
        }
        output.add_service(origin, &name, service.name, spec(service));
        Ok(())
    };
    for service in services {
        let name = service.name;
        if name.len() > NAME_BYTES_MAX
            || dns_1035_label_error(name).is_some()
            || add(&service.field, name, service).is_err()
        {
            // Its keys are still judged, so they must be read.
            spec(service);
            service.field.refuse(format!(
                "{RULE}, at most {NAME_BYTES_MAX}; rename the service and its uses, for example to {:?}",
                dns_label(name.trim_start_matches(|letter: char| !letter.is_ascii_alphabetic()))
            ));
        }
    }
    for (field, alias, service) in aliases(services) {
        if let Err(reason) = add(&field, alias, service) {
            field.refuse(format!("{reason}; choose another alias"));
        }
    }
    // Most files set these only for `docker ps` and prompts.
    for service in services {
        for field in ["container_name", "hostname"].map(|key| service.field.get(key)) {
            if let Some(name) = field.text()
                && let Err(reason) = add(&field, name, service)
            {
                field.warn(format!(
                    "other services must use {:?} to reach this one: {reason}",
                    service.name
                ));
            }
        }
    }
}

/// The further names from `networks` and `links`, each with its key and the service that it names.
fn aliases<'a>(services: &'a [Service<'a>]) -> Vec<(Field<'a>, &'a str, &'a Service<'a>)> {
    let mut aliases = Vec::new();
    for service in services {
        for (_, network) in service.field.get("networks").entries() {
            for field in network.get("aliases").items() {
                aliases.extend(field.text().map(|alias| (field, alias, service)));
            }
        }
        for link in service.field.get("links").items() {
            let Some((name, alias)) = link.text().and_then(|text| text.split_once(':')) else {
                continue;
            };
            match services.iter().find(|other| other.name == name) {
                Some(other) => aliases.push((link, alias, other)),
                None => link.refuse("names no service; remove the link"),
            }
        }
    }
    aliases
}

/// A lasting address forwards only known ports. So a name gives the pods' own addresses, unless `expose` lists them.
fn spec(service: &Service<'_>) -> Value {
    let (expose, mode) = (
        service.field.get("expose"),
        service.field.get("deploy").get("endpoint_mode"),
    );
    let ports = ports::inner(&service.field);
    let has_address = mode
        .one_of(&["vip", "dnsrr"])
        .map_or(expose.is_set(), |mode| mode == "vip");
    if !has_address {
        return json!({"clusterIP": "None", "publishNotReadyAddresses": service.is_single().then_some(true)});
    }
    if ports.is_empty() && mode.is_set() {
        mode.refuse("a virtual address forwards only known ports; list them in `expose`");
    }
    let origin = if mode.is_set() { mode } else { expose };
    origin.warn("the service's name forwards only the ports in `expose` and `ports`");
    json!({"ports": ports, "publishNotReadyAddresses": service.serves_while_unhealthy()})
}
