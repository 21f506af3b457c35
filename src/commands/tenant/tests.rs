//! The decisions of the commands, on hosts that exist only as objects.

use std::fs;

use clap::Parser;
use kagero_records::tenants::{Spec, TenantStatus};
use kagero_resource::cache::addresses::Span;
use kagero_trust::ClusterSecret;
use serde_json::{Value, json};

use crate::address::{self, Door};
use crate::controller::beginning::wanted_record;
use crate::create::{CreateArgs, warnings};
use crate::host::Host;
use crate::list::Row;
use crate::network::{self, API, PEER, Ports};
use crate::options::Options;
use crate::plan::{Plan, list};
use crate::pods::{Pods, Progress};
use crate::record::{Name, Record, Stored, Tenant};
use crate::resolve::{adopt, resolve};
use crate::{items, template, text, token};

mod changes;
mod versions;

const THREE: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

#[derive(Parser)]
struct Line<T: clap::Args> {
    #[command(flatten)]
    arguments: T,
}

fn parse<T: clap::Args>(words: &[&str]) -> Result<T, clap::Error> {
    Line::try_parse_from(["create"].iter().chain(words)).map(|line| line.arguments)
}

fn shop() -> Name {
    "shop".parse().unwrap()
}

fn secret(seed: u8) -> ClusterSecret {
    ClusterSecret::parse(&secret_text(seed)).unwrap()
}

fn secret_text(seed: u8) -> String {
    ClusterSecret::generate(std::array::from_fn(|index| index as u8 * 7 + seed))
}

fn host(addresses: &[&str]) -> Host {
    let node = |address| {
        json!({
            "metadata": {"annotations": {"kagero.dev/contact": r#"{"podCidr": "10.42.0.0/16"}"#}},
            "status": {
                "addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        })
    };
    let nodes: Vec<_> = addresses.iter().map(node).collect();
    Host::new(&nodes, &[json!({"spec": {"cidrs": ["10.43.0.0/16"]}})])
}

/// The node ports count from 30000: `api-1`, `peer-1`, …, `api`, `peer`.
fn ports() -> Ports {
    let mut services = network::services(&shop(), None);
    services[0]["spec"]["clusterIP"] = json!("10.43.0.9");
    let all = services
        .iter_mut()
        .flat_map(|it| it["spec"]["ports"].as_array_mut().unwrap());
    for (port, number) in all.zip(30_000..) {
        port["nodePort"] = json!(number);
    }
    Ports::of(&shop(), &services).unwrap()
}

fn create(host: &Host, before: Option<&Tenant>, words: &[&str]) -> anyhow::Result<Tenant> {
    let old_plan = before.map(|it| Plan::from_data(it.plan.to_data()).unwrap());
    let stored = before.map(|it| &it.record).zip(old_plan.as_ref());
    let mut spec = stored.map_or_default(|(record, plan)| adopt(Spec::default(), record, plan));
    let mut inputs = Plan::from_inputs(old_plan.clone().unwrap_or_default().to_data())?;
    parse::<Options>(words)?.merge(
        &mut spec,
        &mut inputs,
        before.map_or(&[], |it| &it.record.members),
    )?;
    let resolved = resolve(&spec, &inputs, stored, host)?;
    let has_same_options = before
        .is_some_and(|it| (&it.record, &it.placement) == (&resolved.record, &resolved.placement));
    let mut tenant = Tenant {
        name: shop(),
        secret: secret(0),
        record: resolved.record.clone(),
        plan: resolved.plan.clone(),
        placement: resolved.placement.clone(),
    };
    tenant.record = wanted_record(&tenant, resolved, has_same_options, host, &ports());
    Ok(tenant)
}

fn refusal<T>(result: anyhow::Result<T>) -> String {
    format!("{:#}", result.err().expect("it should be refused"))
}

fn find(tenant: &Tenant, kind: &str) -> Option<Value> {
    template::objects(
        tenant,
        &Stored {
            record: tenant.record.clone(),
            state: None,
        },
        &host(&THREE),
        Some(&ports()),
    )
    .into_iter()
    .find(|it| it["kind"] == kind)
}

#[test]
fn bad_names_and_foreign_namespaces_are_refused() {
    for name in ["", "Shop", "a.b", "a/b", "-a", "a-", "a b", &"a".repeat(57)] {
        assert!(name.parse::<Name>().is_err(), "{name}");
    }
    shop().check_owns(&template::namespace(&shop())).unwrap();
    let foreign = json!({"metadata": {"name": "tenant-shop"}});
    assert!(refusal(shop().check_owns(&foreign)).contains("choose another name"));
}

#[test]
fn bad_options_are_refused_with_their_cause() {
    for (words, cause) in [
        (["--members", "2"], "expected 1 or 3"),
        (["--memory", "512"], "at least 256Mi"),
        (["--image", "kagero.dev/self"], "each upgrade of the host"),
        (["--snapshots", "file:///backups"], "share no folder"),
        (["--snapshots", "s3://bucket/shop"], "needs --env-file"),
        (["--set", "audit=all"], "KEY: VALUE"),
        (["--set", "init: true"], "cannot be chosen"),
        (["--set", "snapshots: s3://a"], "use --snapshots"),
        (
            ["--set", "pod-cidr: 10.42.0.0/15"],
            "the host's 10.42.0.0/16",
        ),
        (
            ["--set", "service-cidr: [10.0.0.0/24]"],
            "the host's 10.0.0.1",
        ),
        (["--node-selector", "pool=none"], "no node of the host"),
        (["--manifests", "/no/such/folder"], "/no/such/folder"),
        (["--manifests", "file:///srv"], "leave out file://"),
        (["--file", "secret"], "rename it"),
        (["--replace", "member-1"], "has no member-1"),
        (["--requests", "gpu=1"], "cpu=QUANTITY"),
        (["--requests", "memory=2Gi"], "more than its limit"),
        (["--tolerate", "a:Never"], "NoSchedule"),
        (["--file", "/dev/zero"], "more than 2097152 bytes"),
    ] {
        let error = refusal(create(&host(&THREE), None, &words));
        assert!(error.contains(cause), "{words:?}: {error}");
    }
    let tenant = create(&host(&THREE), None, &[]).unwrap();
    for (words, cause) in [
        (["--members", "1"], "not shrink"),
        (["--set", "pod-cidr: 10.70.0.0/16"], "cannot change"),
        (["--replace", "member-3"], "add one to the host"),
    ] {
        let error = refusal(create(&host(&THREE[..2]), Some(&tenant), &words));
        assert!(error.contains(cause), "{words:?}: {error}");
    }
}

#[test]
fn the_defaults_fit_the_host() {
    for (addresses, size, pod_range, advertised) in [
        (&THREE[..], 3, "10.52.0.0/16", "HOST:30001"),
        (&["10.52.0.1", "10.52.0.2"], 1, "10.62.0.0/16", "HOST:30001"),
        (&["127.0.0.1"; 3], 1, "10.52.0.0/16", "10.43.0.9:7443"),
        (&["fd00::1"], 1, "10.52.0.0/16", "[HOST]:30001"),
    ] {
        let host = host(addresses);
        let tenant = create(&host, None, &[]).unwrap();
        assert_eq!(tenant.record.size, size);
        assert_eq!(list(&tenant.plan.settings, "pod-cidr"), [pod_range]);
        assert_eq!(
            ports().advertised(&tenant.record, &host, PEER, 0, "HOST"),
            advertised
        );
        assert_eq!(find(&tenant, "PodDisruptionBudget").is_some(), size == 3);
        assert!(warnings(&tenant.record).any(|it| it.contains("no backups")));
    }
}

#[test]
fn a_repeated_create_keeps_the_options_even_if_a_machine_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let env = folder.path().join("env");
    fs::write(
        &env,
        "\u{feff}export KEY=\"hunter2=\"\r\n\r\n# note\r\nID = a\r\n",
    )
    .unwrap();
    fs::write(
        folder.path().join("a.yaml"),
        "{apiVersion: v1, kind: Namespace, metadata: {name: a}}",
    )
    .unwrap();
    let (env, manifests) = (env.to_str().unwrap(), folder.path().to_str().unwrap());
    let words = [
        "--snapshots=s3://b/shop",
        "--nested=2",
        "--set=audit: all",
        "--env-file",
        env,
        "--file",
        env,
        "--manifests",
        manifests,
    ];
    let first = create(&host(&THREE), None, &words).unwrap();
    assert_eq!(
        json!(first.plan.variables),
        json!({"KEY": "hunter2=", "ID": "a"})
    );
    assert!(!json!(first.record).to_string().contains("hunter2"));

    let second = create(&host(&THREE[..2]), Some(&first), &[]).unwrap();
    assert_eq!((&second.record, &second.plan), (&first.record, &first.plan));
    let third = create(&host(&THREE), Some(&first), &["--set=snapshots:"]).unwrap();
    assert_eq!(third.record.snapshots, None);
    assert!(!third.plan.settings.contains_key("auto-recover"));
    assert_ne!(third.record.members, first.record.members);

    fs::write(env, "A=1\nhunter2").unwrap();
    let error = refusal(create(&host(&THREE), None, &words));
    assert!(error.ends_with("line 2: expected NAME=VALUE"), "{error}");
}

#[test]
fn a_tenant_never_gets_another_secret() {
    let plain: CreateArgs = parse(&["shop"]).unwrap();
    let (kept, new) = plain.choose_secret(Some(secret(0)), true).unwrap();
    assert_eq!((kept.fingerprint(), new), (secret(0).fingerprint(), None));
    assert!(refusal(plain.choose_secret(None, true)).contains("put it back"));

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, secret_text(1)).unwrap();
    let given: CreateArgs =
        parse(&["shop", "--tenant-secret", file.path().to_str().unwrap()]).unwrap();
    assert!(refusal(given.choose_secret(Some(secret(0)), true)).contains("another secret"));
    assert_eq!(
        given.choose_secret(None, true).unwrap().1,
        Some(secret_text(1))
    );
}

#[test]
fn only_the_first_member_of_a_new_tenant_may_found_a_cluster() {
    let mut tenant = create(&host(&THREE), None, &[]).unwrap();
    for (index, member) in tenant.record.members.iter().enumerate() {
        assert!(member.pod.to_string().contains("--require-init"));
        assert_eq!(member.pod.to_string().contains("KAGERO_INIT"), index == 0);
    }
    assert_eq!(find(&tenant, "ConfigMap").unwrap()["data"]["init"], "true");
    tenant.record.is_founded = true;
    assert_eq!(find(&tenant, "ConfigMap").unwrap()["data"]["init"], "false");
}

#[test]
fn the_policy_closes_the_hosts_pods_other_node_ports_and_metadata() {
    let policy = network::policy(&shop(), &host(&THREE), &ports());
    let rule = &policy["spec"]["egress"][1];
    let allows = |address: &str, port: u64| {
        let has = |range: &Value| {
            text(range)
                .parse::<Span>()
                .unwrap()
                .contains(address.parse().unwrap())
        };
        let mut blocks = items(&rule["to"]).iter().map(|it| &it["ipBlock"]);
        blocks.any(|it| has(&it["cidr"]) && !items(&it["except"]).iter().any(has))
            && items(&rule["ports"]).iter().any(|it| {
                let first = it["port"].as_u64().unwrap();
                (first..=it["endPort"].as_u64().unwrap_or(first)).contains(&port)
            })
    };
    assert!(allows("10.0.0.9", 7443) && allows("10.0.0.2", 30_003) && allows("2001:db8::1", 443));
    assert!(!allows("10.0.0.2", 30_008));
    for address in [
        "10.42.1.2",
        "10.43.0.1",
        "169.254.169.254",
        "168.63.129.16",
        "fd00:ec2::254",
    ] {
        assert!(!allows(address, 80), "{address}");
    }
}

#[test]
fn a_tenant_takes_an_address_that_moves_and_keeps_it() {
    let mut host = host(&THREE);
    let mut record = create(&host, None, &[]).unwrap().record;
    assert_eq!(
        address::candidates(&record, &host, &ports(), Some("vps.example:6443")),
        ["vps.example:30006", "10.0.0.1:30006"]
    );
    host.moving.ranges.insert("10.0.0.64/28".parse().unwrap());
    assert_eq!(Door::Machines.on(&host), Door::Own(None));
    host.moving.api.insert([10, 0, 0, 50].into());
    for (door, expected) in [
        (Door::Machines, "10.0.0.50:30006"),
        (Door::Own(Some([10, 0, 0, 65].into())), "10.0.0.65:6443"),
    ] {
        record.door = door.on(&host);
        assert_eq!(
            address::lasting(&record, &ports(), API),
            expected.parse().ok()
        );
    }
}

#[test]
fn a_failure_also_takes_back_an_interrupted_upgrade_but_no_disk() {
    let mut record = create(&host(&THREE), None, &[]).unwrap().record;
    record.settled.clone_from(&record.members);
    record.members[0].pod = json!("upgraded");
    assert_eq!(record.fallback(), record.settled.as_slice());
    record.members[1].disk += 1;
    assert_eq!(record.fallback(), record.members.as_slice());
}

#[test]
fn a_member_that_crashes_is_named_with_its_last_words() {
    let mut record = create(&host(&THREE), None, &[]).unwrap().record;
    record.is_founded = true;
    let templates: Vec<_> = record.members.iter().map(|it| &it.pod).collect();
    let mut pods = Pods(templates.iter().copied().cloned().collect());
    for pod in &mut pods.0 {
        pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    }
    assert_eq!(pods.progress(&templates, 3), Progress::Done);
    pods.0[1]["metadata"]["name"] = json!("member-2-x");
    pods.0[1]["status"] = json!({"containerStatuses": [{
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"message": "error: no such file\n"}},
    }]});
    assert_eq!(
        pods.progress(&templates, 3),
        Progress::Failed("pod member-2-x: error: no such file".into())
    );
    assert_eq!(
        Row::new("shop", false, record, &pods, TenantStatus::default()).status,
        "member-2 down"
    );
}

#[test]
fn the_printed_line_passes_the_workers_settings_as_text() {
    let words = [
        "--set=max-pods: 20",
        "--set=audit: all",
        "--set=registry-mirrors: a=http://b/'$(c)",
    ];
    let plan = create(&host(&THREE), None, &words).unwrap().plan;
    let line = token::install_line("token", &["[fd00::1]:30001".into()], &plan);
    let folder = tempfile::tempdir().unwrap();
    fs::write(
        folder.path().join("install.sh"),
        r#"cat; printf '%s|' "$@""#,
    )
    .unwrap();
    let output = std::process::Command::new("sh")
        .args(["-c", &line])
        .current_dir(&folder)
        .output();
    let output = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(
        output.starts_with("token\n--token|-|--seeds|[fd00::1]:30001|"),
        "{output}"
    );
    assert!(
        output.contains(r#"|--set|registry-mirrors: "a=http://b/'$(c)"|"#),
        "{output}"
    );
    assert!(
        output.contains("max-pods") && output.contains("pod-cidr") && !output.contains("audit"),
        "{output}"
    );
}
