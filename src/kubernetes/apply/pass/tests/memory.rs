//! A folder with a chart, as a leader applies it. The tests print in place of Helm.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::manifests::checkout::Checkout;
use crate::manifests::folders::{Context, Folders, Obstacle};
use crate::manifests::memory::{Memory, forget_outputs};
use crate::manifests::printed::Printed;
use crate::manifests::rendering::Images;
use crate::manifests::tree::Tree;

const PASSWORD: &str =
    "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: %}}";
const WITH_URL: &str = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: %, url: 'db://app:%@db'}}";
const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: init-%}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: a}]}}}}";
const STORED: &str = "secrets/kube-system/";

/// What the repository and the cluster have.
#[derive(Clone, Copy, Default)]
struct Inputs<'a> {
    /// The chart's objects, with `%` for each one's random word, and a hash for what is between two `^`. Without any, the
    /// repository has no chart.
    chart: &'a [&'a str],
    api_version: &'a str,
    /// Another object in the chart's folder.
    beside: Option<&'a str>,
    /// An object in another folder.
    elsewhere: Option<&'a str>,
    /// The Secret that the chart looks up. Its password stands for `@@`, and decoded for `@plain@`.
    looks_up: Option<&'a str>,
    /// Among the chart's values.
    password: &'a str,
    /// Whether the leader dies before it applies what it has stored.
    dies: bool,
}

fn chart<'a>(chart: &'a [&'a str]) -> Inputs<'a> {
    Inputs {
        chart,
        ..Inputs::default()
    }
}

impl Cluster {
    async fn for_charts() -> Self {
        let cluster = Self::new().await;
        cluster.create(&SHOP.replace("shop", "kube-system")).await;
        cluster
    }

    /// One pass of a new leader. Returns whether it has rendered, and the problems.
    async fn follow(&self, inputs: Inputs<'_>) -> (bool, String) {
        let spec = json!({"chart": "db", "values": {"password": inputs.password, "version": kagero_trust::short_digest(inputs.chart.concat().as_bytes()).to_string()}});
        let file = json!({"apiVersion": "helm.cattle.io/v1", "kind": "HelmChart", "metadata": {"name": "db"}, "spec": spec});
        let mut tree = Tree::default();
        tree.files.insert("plain/a.yaml".into(), SETTINGS.into());
        if !inputs.chart.is_empty() {
            tree.files
                .insert("db/a.yaml".into(), file.to_string().into());
        }
        (tree.files).extend(inputs.beside.map(|it| ("db/b.yaml".into(), it.into())));
        (tree.files).extend(
            inputs
                .elsewhere
                .map(|it| ("plain/b.yaml".into(), it.into())),
        );
        let seen = (inputs.looks_up).map(|it| self.stored(&format!("secrets/default/{it}")));
        let seen = Vec::from_iter(seen.filter(|it| !it.is_null()));
        let found = seen
            .first()
            .map_or("bm9uZQ==", |it| text(&it["data"]["password"]));
        let (checkout, mut context) = (Checkout::of(tree.into()), Context::default());
        let memory = Arc::new(Memory::load(self, &Images::default()).await.unwrap());
        context.results.memory = memory.clone();
        context.capabilities.api_versions = vec![inputs.api_version.to_owned()];
        for rendering in Folders::read(&checkout, &context).unwrap().renderings {
            if context.results.get(&rendering).is_none() {
                let [first, second] = [0, 1].map(|run| {
                    let print = |(index, text): (usize, &&str)| {
                        let seed = format!("{} {run} {index}", self.0.request_count.get());
                        let word = format!("{:o}", kagero_trust::short_digest(seed.as_bytes()));
                        let word: String = word.bytes().map(|it| char::from(it + 60)).collect();
                        let text = text.replace('%', &word).replace("@@", found);
                        let text = text.replace("@plain@", &decoded(found));
                        let salt = |at| {
                            let digest =
                                kagero_trust::short_digest(format!("{word}{at}").as_bytes());
                            u128::from(digest).pow(2).to_le_bytes()
                        };
                        let hashed = text.split('^').enumerate().map(|(at, part)| match at % 2 {
                            0 => part.to_owned(),
                            _ => (bcrypt::hash_with_salt(part, 10, salt(at)).unwrap())
                                .format_for_version(bcrypt::Version::TwoA),
                        });
                        format!("---\n{}\n", hashed.collect::<String>())
                    };
                    inputs
                        .chart
                        .iter()
                        .enumerate()
                        .map(print)
                        .collect::<String>()
                });
                let printed = Printed::of_runs(&first, &second).having_seen(seen.clone());
                let printed = printed.with_proofs(&rendering, &[self.stored("secrets/default/db")]);
                context.results.ended.insert(rendering, Ok(printed.into()));
            }
        }
        let mut folders = Folders::read(&checkout, &context).unwrap();
        assert_eq!(folders.obstacles, [].into());
        let additions = memory.additions(&folders, &context.results);
        memory.store(self, &mut folders, additions).await;
        if inputs.dies {
            return (true, String::new());
        }
        let outcomes = folders.set.apply(self).await.unwrap();
        memory.collect(self, &folders, &outcomes).await.unwrap();
        memory
            .note_outdated(self, &mut folders, &outcomes)
            .await
            .unwrap();
        let problems = outcomes.values().flat_map(|it| &it.problems);
        let obstacles = folders.obstacles.values().map(|it| match it {
            Obstacle::Unrendered => "rendering".to_owned(),
            Obstacle::Broken(why) => why.clone(),
        });
        (
            !context.results.ended.is_empty(),
            problems
                .map(ToString::to_string)
                .chain(obstacles)
                .chain(folders.warnings.iter().cloned())
                .collect(),
        )
    }

    fn plain(&self, key: &str) -> String {
        decoded(text(&self.stored("secrets/default/db")["data"][key]))
    }

    fn password(&self) -> Value {
        self.stored("secrets/default/db")["data"]["password"].clone()
    }
}

fn decoded(text: &str) -> String {
    String::from_utf8(STANDARD.decode(text).unwrap()).unwrap()
}

fn in_default(document: &str) -> String {
    document.replacen("metadata: {", "metadata: {namespace: default, ", 1)
}

#[tokio::test]
async fn a_hash_follows_a_fixed_password_and_stays_with_a_drawn_one() {
    let cluster = Cluster::for_charts().await;
    let mut last: Option<[String; 3]> = None;
    for (fixed, version) in [("first", 1), ("second", 1), ("second", 2)] {
        let secret = format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: db}}, stringData: {{password: %, own: '^%^', users: 'me:^{fixed}^', version: '{version}'}}}}"
        );
        let objects = [&*secret];
        let inputs = Inputs {
            password: fixed,
            ..chart(&objects)
        };
        assert_eq!(cluster.follow(inputs).await, (true, String::new()));
        let now = ["password", "own", "users"].map(|it| cluster.plain(it));
        assert!(bcrypt::verify(fixed, &now[2][3..]).unwrap(), "{fixed}");
        if let Some(last) = last.replace(now.clone()) {
            assert_eq!((&last[..2], last[2] == now[2]), (&now[..2], version == 2));
        }
        let revision = cluster.revision();
        assert_eq!(cluster.follow(inputs).await, (false, String::new()));
        assert_eq!(cluster.revision(), revision);
    }
}

#[tokio::test]
async fn a_hash_stays_if_its_password_is_not_found() {
    let cluster = Cluster::for_charts().await;
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: 'x%', own: '^%^'}}";
    for password in ["", "a change"] {
        let (_, said) = cluster
            .follow(Inputs {
                password,
                ..chart(&[secret])
            })
            .await;
        assert!(said.contains("that hash stays"), "{said}");
        assert!(bcrypt::verify(&cluster.plain("password")[1..], &cluster.plain("own")).unwrap());
    }
}

#[tokio::test]
async fn the_hash_of_a_looked_up_password_follows_it_also_if_the_leader_dies() {
    let cluster = Cluster::for_charts().await;
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {password: '@@'}, stringData: {own: '^@plain@^'}}";
    let objects = [secret];
    let inputs = Inputs {
        looks_up: Some("db"),
        ..chart(&objects)
    };
    cluster.follow(inputs).await;
    let inputs = Inputs {
        password: "a change",
        ..inputs
    };
    cluster.follow(inputs).await;
    let patch = json!({"data": {"password": "bmV3"}});
    cluster
        .patch(&in_default(PASSWORD).replace('%', "a"), patch)
        .await;
    cluster
        .follow(Inputs {
            dies: true,
            ..inputs
        })
        .await;
    assert_eq!(cluster.follow(inputs).await, (false, String::new()));
    assert!(bcrypt::verify("new", &cluster.plain("own")).unwrap());
}

#[tokio::test]
async fn a_large_output_is_stored_in_pieces_that_belong_to_the_record() {
    let cluster = Cluster::for_charts().await;
    cluster
        .create("{apiVersion: v1, kind: ConfigMap, metadata: {name: kagero-manifests, namespace: kube-system}}")
        .await;
    let mut noise = vec![0; 1_050_000];
    rand::RngCore::fill_bytes(&mut StdRng::seed_from_u64(1), &mut noise);
    let comment = format!("# {}", STANDARD.encode(noise));
    let objects = [CLAIM, &comment];
    assert_eq!(cluster.follow(chart(&objects)).await, (true, String::new()));
    assert_eq!(
        cluster.follow(chart(&objects)).await,
        (false, String::new())
    );
    let secrets = ResourceName::new("", "v1", "secrets");
    let stored = cluster.list(&secrets, "kube-system").await.unwrap();
    let owners: Vec<_> = (stored.iter())
        .map(|it| text(&it["metadata"]["ownerReferences"][0]["name"]))
        .collect();
    assert_eq!(owners, ["kagero-manifests"; 3]);

    cluster.follow(chart(&[CLAIM])).await;
    assert_eq!(cluster.count(STORED), 1);
    forget_outputs(&cluster).await.unwrap();
    assert_eq!(cluster.count(STORED), 0);
}

#[tokio::test]
async fn a_new_leader_renders_nothing_and_a_new_kind_runs_no_job() {
    let (cluster, mut inputs) = (Cluster::for_charts().await, chart(&[PASSWORD, JOB]));
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    let revision = cluster.revision();
    assert_eq!(cluster.follow(inputs).await, (false, String::new()));
    assert_eq!(cluster.revision(), revision);

    inputs.api_version = "example.com/v1";
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    assert_eq!(
        cluster.revision(),
        revision + 2,
        "one output takes the other's place"
    );
    assert_eq!(cluster.count(STORED), 1);
}

#[tokio::test]
async fn a_second_password_fails_the_folder_until_it_is_reverted_or_drawn_anew() {
    let (cluster, first) = (Cluster::for_charts().await, chart(&[PASSWORD]));
    cluster.follow(first).await;
    let password = cluster.password();
    for objects in [&[WITH_URL][..], &[WITH_URL, WEB]] {
        let (_, problems) = cluster.follow(chart(objects)).await;
        assert!(
            problems.contains("makes data.url from the same"),
            "{problems}"
        );
        assert!(problems.ends_with("delete Secret default/db"), "{problems}");
        assert_eq!(
            (cluster.count(STORED), cluster.count("deployments/")),
            (2, 0)
        );
    }
    assert_eq!(cluster.follow(first).await, (false, String::new()));
    assert_eq!(
        (cluster.password(), cluster.count(STORED)),
        (password.clone(), 1)
    );

    cluster.follow(chart(&[WITH_URL])).await;
    cluster
        .delete(&in_default(&PASSWORD.replace('%', "a")))
        .await;
    assert_eq!(
        cluster.follow(chart(&[WITH_URL])).await,
        (false, String::new())
    );
    assert_ne!(cluster.password(), password);
}

#[tokio::test]
async fn a_removed_chart_is_remembered_while_its_claims_stay() {
    let cluster = Cluster::for_charts().await;
    cluster.follow(chart(&[PASSWORD])).await;
    let password = cluster.password();
    // The stored output then has another draw than the cluster.
    cluster.follow(chart(&[PASSWORD, CLAIM])).await;
    for without in [&[][..], &[CLAIM]] {
        for _ in 0..2 {
            assert_eq!(cluster.follow(chart(without)).await.1, "");
            assert_eq!(cluster.password(), Value::Null);
        }
        let (_, problems) = cluster.follow(chart(&[WITH_URL, CLAIM])).await;
        assert!(
            problems.contains("delete Secret kube-system/kagero-remembered-"),
            "{problems}"
        );
        assert_eq!(cluster.follow(chart(&[PASSWORD, CLAIM])).await.1, "");
        assert_eq!(
            (cluster.password(), cluster.count(STORED)),
            (password.clone(), 1)
        );
    }
    cluster.follow(chart(&[])).await;
    assert_eq!(cluster.count(STORED), 1);
    let claim = in_default(CLAIM);
    cluster
        .patch(&claim, json!({"metadata": {"finalizers": null}}))
        .await;
    cluster.delete(&claim).await;
    cluster.follow(chart(&[])).await;
    assert_eq!(cluster.count(STORED), 0);
}

#[tokio::test]
async fn a_password_is_remembered_for_the_claim_of_another_folder() {
    let cluster = Cluster::for_charts().await;
    let mut inputs = chart(&[PASSWORD]);
    inputs.elsewhere = Some(CLAIM);
    cluster.follow(inputs).await;
    let password = cluster.password();
    cluster
        .follow(Inputs {
            chart: &[],
            ..inputs
        })
        .await;
    assert_eq!(cluster.password(), Value::Null);
    cluster.follow(inputs).await;
    assert_eq!(cluster.password(), password);
}

#[tokio::test]
async fn a_chart_runs_again_when_what_it_has_looked_up_changes() {
    let secret = |name, value| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, data: {{password: '{value}'}}}}"
        )
    };
    let [old, new] = ["b2xk", "bmV3"].map(|it| secret("source", it));
    let (cluster, copy) = (Cluster::for_charts().await, secret("db", "@@"));
    let mut inputs = Inputs {
        beside: Some(&old),
        looks_up: Some("source"),
        ..Inputs::default()
    };
    cluster.follow(inputs).await;
    let objects = [&*copy];
    inputs.chart = &objects;
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    assert_eq!(cluster.password(), "b2xk");

    inputs.beside = Some(&new);
    assert_eq!(cluster.follow(inputs).await, (false, "rendering".into()));
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    assert_eq!(cluster.password(), "bmV3");
    assert_eq!(cluster.follow(inputs).await, (false, String::new()));
}

#[tokio::test]
async fn a_chart_runs_again_for_a_password_by_hand_but_not_for_its_own_write() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {password: '@@'}, stringData: {user: a}}";
    let (cluster, changed) = (
        Cluster::for_charts().await,
        secret.replace("user: a", "user: b"),
    );
    let copy = "{apiVersion: v1, kind: Secret, metadata: {name: copy}, data: {a: '@@'}}";
    let (first, second) = ([secret], [&*changed, copy]);
    let mut inputs = chart(&first);
    inputs.looks_up = Some("db");
    cluster.follow(inputs).await;
    inputs.chart = &second;
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    assert_eq!(cluster.follow(inputs).await, (false, String::new()));

    let patch = json!({"data": {"password": "bmV3"}});
    cluster.patch(&in_default(secret), patch).await;
    assert_eq!(cluster.follow(inputs).await, (true, String::new()));
    assert_eq!(cluster.stored("secrets/default/copy")["data"]["a"], "bmV3");
    assert_eq!(cluster.follow(inputs).await, (false, String::new()));
}

#[tokio::test]
async fn what_cannot_be_stored_fails_only_its_own_folder() {
    let cluster = Cluster::for_charts().await;
    cluster.follow(chart(&[PASSWORD, CLAIM])).await;
    let password = cluster.password();
    cluster.0.forbidden.set(Some("kube-system"));
    for (objects, cause) in [(&[PASSWORD, WEB][..], "stored"), (&[], "remembered")] {
        cluster.delete(&in_default(SETTINGS)).await;
        let (_, problems) = cluster.follow(chart(objects)).await;
        assert!(
            problems.starts_with("db: ") && problems.contains(cause),
            "{problems}"
        );
        assert_eq!(cluster.count("configmaps/default/"), 1);
        assert_eq!(
            (cluster.password(), cluster.count("deployments/")),
            (password.clone(), 0)
        );
    }
}
