//! A cluster follows a repository; a folder holds custom resources.

mod folders;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use async_trait::async_trait;
use kagero_apply::manifests::record::{PATH, PAUSED, Record};
use kagero_apply::manifests::source::{FetchError, Source};
use kagero_apply::manifests::tree::Tree;
use kagero_apply::manifests::{Manifest, file};
use kagero_client::client::{Client, Patch};
use kagero_interfaces::testing::network::TestNet;
use kagero_leader::manifests::follow::Repository;
use kagero_replica::testing::host::{env, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use crate::tests::host::{Host, options};
use crate::{Options, Setup};

const INTERVAL: Duration = Duration::from_secs(2);
const MAP_PATH: &str = "/api/v1/namespaces/default/configmaps/a";
const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {a: one}}";
const WEB: &str = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 0,
    selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}}}";
const GADGET_PATH: &str = "/apis/example.com/v1/namespaces/shop/gadgets/a";
const GADGET: &str = "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: a, namespace: shop}}
---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: gadgets.example.com},
 spec: {group: example.com, scope: Namespaced, names: {kind: Gadget, plural: gadgets},
 versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}";

/// It is down until the first push.
#[derive(Default)]
struct Forge {
    tree: RefCell<Option<Arc<Tree>>>,
    commits: Cell<u32>,
}

#[async_trait(?Send)]
impl Source for Forge {
    fn name(&self) -> String {
        "forge".into()
    }

    async fn fetch(&self) -> Result<Arc<Tree>, FetchError> {
        Ok(self.tree.borrow().clone().ok_or("down".to_owned())?)
    }
}

impl Forge {
    /// Commits these files as `0.yaml`, `1.yaml` and so on.
    fn push(&self, texts: &[&str]) {
        let paths: Vec<_> = (0..texts.len()).map(|it| format!("{it}.yaml")).collect();
        let files: Vec<_> = paths
            .iter()
            .map(String::as_str)
            .zip(texts.iter().copied())
            .collect();
        self.push_files(&files);
    }

    fn push_files(&self, files: &[(&str, &str)]) {
        self.commits.set(self.commits.get() + 1);
        let files = files.iter().map(|&(path, text)| (path.into(), text.into()));
        let tree = Tree {
            commit: self.commits.get().to_string(),
            files: files.collect(),
            unread: Vec::new(),
        };
        self.tree.replace(Some(Arc::new(tree)));
    }
}

fn first_node() -> Options {
    Options {
        init: true,
        ..options(1)
    }
}

async fn start(net: &TestNet) -> (Host, Client, Rc<Forge>) {
    tokio::time::pause();
    let forge = Rc::new(Forge::default());
    let repository = Some(Repository {
        source: forge.clone(),
        interval: INTERVAL,
    });
    let setup = Setup {
        repository,
        ..Setup::default()
    };
    let host = Host::run(
        first_node().api,
        crate::start_with(env(net, 1), first_node(), setup),
    )
    .await;
    let client = host.client(net);
    assert_eq!(settled(&client).await.problem, "cannot fetch: down");
    (host, client, forge)
}

async fn settled(client: &Client) -> Record {
    sleep(5 * INTERVAL).await;
    Record::of(&retry_until_ok("the record", || client.get(PATH)).await)
}

async fn value(client: &Client) -> Value {
    client.get(MAP_PATH).await.unwrap()["data"]["a"].take()
}

#[actix::test]
async fn the_record_names_each_hook_once() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    let hook = |moment: &str| {
        let metadata = format!("name: {moment}, annotations: {{helm.sh/hook: {moment}}}");
        MAP.replace("name: a", &metadata)
    };
    forge.push(&[&hook("pre-delete"), &hook("pre-install")]);
    let record = settled(&client).await;
    for (list, name) in [
        (&record.skipped, "pre-delete"),
        (&record.warnings, "pre-install"),
    ] {
        assert!(
            matches!(&list[..], [one] if one.contains(name)),
            "{record:?}"
        );
    }
}

#[actix::test]
async fn a_commit_is_applied_in_full_or_not_at_all() {
    let (_host, client, forge) = start(&TestNet::default()).await;
    // As in a record of 0.1.0.
    let without_mode = json!({"data": {"mode": null}});
    client
        .patch(PATH, Patch::Merge, &without_mode)
        .await
        .unwrap();
    forge.push(&[MAP, WEB, GADGET]);
    let record = settled(&client).await;
    assert_eq!((&*record.problem, record.objects), ("", 5));
    client.get(GADGET_PATH).await.unwrap();

    let changed = MAP.replace("one", "two");
    for broken in [
        "a: [",
        "404: Not Found",
        &WEB.replace("replicas: 0", "replicas: -1"),
        &WEB.replace("replicas", "replica"),
        &WEB.replace("Deployment", "Deploymnet"),
    ] {
        forge.push(&[&changed, broken]);
        let record = settled(&client).await;
        assert!(
            record.commit == "1" && record.problem.contains("1.yaml"),
            "{broken}: {record:?}"
        );
        assert_eq!(value(&client).await, "one");
    }

    forge.push_files(&[("0.yaml", &changed), ("other/a.yaml", "metadata: [")]);
    assert_eq!(settled(&client).await.commit, "1");
    assert_eq!(value(&client).await, "one");

    forge.push(&[&changed]);
    let record = settled(&client).await;
    assert!(
        record.problem.is_empty() && record.kept.contains(&"Namespace shop".into()),
        "{record:?}"
    );
    assert_eq!(value(&client).await, "two");
    assert_eq!(
        client.get("/apis/apps/v1/deployments").await.unwrap()["items"],
        json!([])
    );
}

#[actix::test]
async fn only_a_change_by_hand_causes_a_write_and_a_pause_keeps_it() {
    let (host, client, forge) = start(&TestNet::default()).await;
    let revision = || {
        host.node
            .cluster_view
            .borrow()
            .as_ref()
            .unwrap()
            .view
            .revision()
    };
    let patch =
        async |path: &str, patch: Value| client.patch(path, Patch::Merge, &patch).await.unwrap();
    let pause = async |value: &str| {
        patch(PATH, json!({"metadata": {"annotations": {PAUSED: value}}})).await;
        settled(&client).await
    };
    forge.push(&[MAP, WEB, GADGET]);
    settled(&client).await;
    // The end of a pause applies everything again.
    let before = revision();
    assert!(pause("true").await.paused);
    pause("false").await;
    assert_eq!(revision(), before + 2);

    patch(MAP_PATH, json!({"data": {"a": "mine"}})).await;
    sleep(Duration::from_secs(600)).await;
    assert_eq!(value(&client).await, "one");

    pause("true").await;
    forge.push(&[WEB]);
    assert_eq!(settled(&client).await.commit, "1");
    assert_eq!(pause("false").await.commit, "2");
}

#[actix::test]
async fn a_leader_without_the_setting_says_so_and_prunes_nothing() {
    let net = TestNet::default();
    let (mut host, client, forge) = start(&net).await;
    forge.push(&[MAP]);
    let _others = [
        Host::start(&net, options(2), 2).await,
        Host::start(&net, options(3), 3).await,
    ];
    sleep(Duration::from_secs(30)).await;
    assert!(host.node.transfer_leadership(Duration::from_secs(30)).await);
    forge.push(&[WEB]);
    assert!(settled(&client).await.problem.starts_with("not followed"));
    assert_eq!(value(&client).await, "one");
}

#[actix::test]
async fn a_folder_may_have_a_custom_resource_before_its_definition() {
    tokio::time::pause();
    let (net, mut options) = (TestNet::default(), first_node());
    let objects = file::parse(GADGET, &mut (1 << 20)).unwrap().objects;
    let definitions = [objects[1].1.clone()];
    for (_, object) in objects {
        options
            .manifests
            .push(Manifest::with_definitions(String::new(), object, &definitions).unwrap());
    }
    let host = Host::start(&net, options, 1).await;
    let client = host.client(&net);
    assert_eq!(
        retry_until_ok("the gadget", || client.get(GADGET_PATH)).await["kind"],
        "Gadget"
    );
}
