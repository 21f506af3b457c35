//! Reads repositories as applications, without a cluster and without the tools.

use super::*;
use crate::manifests::printed::Printed;
use crate::manifests::record::path_hashes;
use crate::manifests::tree::Tree;

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
const CHART_FILE: &str = "{apiVersion: v2, name: shop}";

/// The repository, of which `folder` is followed.
fn checkout(folder: &str, files: &[(&str, &str)]) -> Checkout {
    let followed = files.iter().filter_map(|(path, text)| {
        let path = path.strip_prefix(folder)?.trim_start_matches('/');
        path.contains(".y")
            .then(|| (path.to_owned(), text.as_bytes().to_vec()))
    });
    let tree = Tree {
        files: followed.collect(),
        ..Tree::default()
    };
    let gathered = Checkout::gather(tree, folder.to_owned(), |needs, checkout| {
        let needed = files.iter().filter(|(path, _)| needs.include(path));
        checkout
            .inputs
            .extend(needed.map(|(path, text)| ((*path).to_owned(), text.as_bytes().into())));
        Ok::<_, ()>(())
    });
    gathered.unwrap()
}

fn read(files: &[(&str, &str)]) -> Folders {
    Folders::read(&checkout("", files), &Context::default()).unwrap()
}

fn names(folders: &Folders) -> Vec<&str> {
    folders.set.parts.iter().map(|part| &*part.name).collect()
}

#[test]
fn what_a_tool_uses_or_covers_is_no_application() {
    let folders = read(&[
        ("top.yaml", MAP),
        ("plain/inner/a.yaml", MAP),
        (
            "prod/kustomization.yaml",
            "resources: [../common, ../shared/a.yaml]",
        ),
        ("prod/off/kustomization.yaml", "resources: []"),
        ("prod/off/unlisted.yaml", MAP),
        ("common/kustomization.yaml", "resources: []"),
        ("shared/a.yaml", MAP),
        ("broken/kustomization.yaml", "resources: [../under"),
        ("under/kustomization.yaml", "resources: []"),
        ("base/kustomization.yaml", "resources: []"),
        ("extra/kustomization.yaml", "kind: Component"),
        ("shop/Chart.yaml", CHART_FILE),
        ("shop/templates/a.yaml", MAP),
    ]);
    assert_eq!(
        names(&folders),
        [".", "broken", "plain/inner", "prod", "shop"]
    );
    assert_eq!(folders.skipped, ["base", "extra"]);
}

#[test]
fn kustomize_gets_what_it_names_also_above_the_followed_folder() {
    let files = [
        ("apps/.env", ""),
        (
            "apps/kustomization.yaml",
            "{configMapGenerator: [{files: [page=www/a.html], envs: [.env]}], transformers: [t.yaml]}",
        ),
        ("apps/patch.txt", ""),
        ("apps/t.yaml", "path: patch.txt"),
        ("apps/www/a.html", ""),
        (
            "home/kustomization.yaml",
            "resources: [../apps, 'https://example.com/a']",
        ),
        ("apps/photo.jpg", ""),
    ];
    let folders = Folders::read(&checkout("home", &files), &Context::default()).unwrap();
    let rendering = folders.renderings.first().unwrap();
    assert_eq!(rendering.arguments.last().unwrap(), "./home");
    assert!(
        rendering
            .files
            .keys()
            .eq(files[..6].iter().map(|(path, _)| path))
    );
}

#[test]
fn foreign_files_are_skipped_unless_they_held_objects() {
    let files = [
        (
            "a/kind.yaml",
            "{apiVersion: kind.x-k8s.io/v1alpha4, kind: Cluster}",
        ),
        (
            "a/list.yaml",
            "{apiVersion: v1, kind: ConfigMapList, items: [{metadata: {name: a}}]}",
        ),
        ("a/values.yaml", "kind: Deployment\nreplicas: 2"),
    ];
    let folders = read(&files);
    assert_eq!(folders.skipped, ["a/kind.yaml", "a/values.yaml"]);
    let objects = folders.set.parts[0].content.as_ref().ok().unwrap();
    assert_eq!(objects[0].to_string(), "ConfigMap default/a");

    let mut context = Context::default();
    context.before.path_hashes = path_hashes(&["a/values.yaml".to_owned()]);
    for _ in 0..2 {
        let folders = Folders::read(&checkout("", &files), &context).unwrap();
        assert!(
            matches!(&folders.obstacles["a"], Obstacle::Broken(why) if why.contains("held objects"))
        );
        context.before.path_hashes = path_hashes(&folders.manifests);
    }
}

#[test]
fn kustomize_gets_a_sealed_secret_opened() {
    let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
    let plain = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "data": {"a": "aHVzaA=="}});
    let text = sealed::seal(&plain, &secret).unwrap().to_string();
    let files = [
        (
            "kustomization.yaml",
            "{resources: [a.yaml], configMapGenerator: [{files: [b.yaml]}]}",
        ),
        ("a.yaml", &text),
        ("b.yaml", &text),
    ];
    let context = Context {
        secret: Some(secret),
        ..Context::default()
    };
    let folders = Folders::read(&checkout("", &files), &context).unwrap();
    let given = &folders.renderings.first().unwrap().files;
    let is_open = |path: &str| String::from_utf8_lossy(&given[path]).contains("aHVzaA==");
    assert!(is_open("a.yaml") && !is_open("b.yaml"));
}

#[test]
fn a_helm_chart_becomes_its_objects_and_knows_its_random_values() {
    let object = |kind: &str, name: &str, spec: &str| {
        format!(
            "{{apiVersion: helm.cattle.io/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}"
        )
    };
    let spec = "{chart: db, repo: 'https://example.com', targetNamespace: shop, set: {a: 'x,y', b: 2}, valuesContent: 'c: 1'}";
    let files = [
        ("db/chart.yaml", &*object("HelmChart", "db", spec)),
        (
            "k3s/db.yaml",
            &object("HelmChartConfig", "db", "{valuesContent: 'c: 2'}"),
        ),
        (
            "k3s/traefik.yaml",
            &object("HelmChartConfig", "traefik", "{}"),
        ),
    ];
    let folders = read(&files);
    assert_eq!(
        folders.obstacles,
        [("db".to_owned(), Obstacle::Unrendered)].into()
    );
    assert!(matches!(&folders.skipped[..], [one] if one.contains("traefik")));
    let rendering = folders.renderings.first().unwrap().clone();
    for argument in [
        "--set-string=a=x\\,y",
        "--set=b=2",
        "--namespace=shop",
        "--repo=https://example.com",
    ] {
        assert!(
            rendering.arguments.iter().any(|it| it == argument),
            "{argument}"
        );
    }
    assert_eq!(&*rendering.files["values-01.yaml"], b"c: 2");

    let outputs = ["one", "two"].map(|password| {
        format!("{{apiVersion: v1, kind: Secret, metadata: {{name: db}}, stringData: {{user: me, password: {password}}}}}")
    });
    let mut context = Context::default();
    let printed = Printed::of_runs(&outputs[0], &outputs[1]);
    context.results.ended.insert(rendering, Ok(printed.into()));
    let folders = Folders::read(&checkout("", &files), &context).unwrap();
    let secret = &folders.set.parts[0].content.as_ref().ok().unwrap()[0];
    assert_eq!(secret.to_string(), "Secret shop/db");
    assert_eq!(
        secret.other_run.as_ref().unwrap()["data"]["password"],
        "dHdv"
    );

    context.capabilities.api_versions = vec!["helm.cattle.io/v1/HelmChart".to_owned()];
    let with_controller = Folders::read(&checkout("", &files), &context).unwrap();
    assert!(with_controller.renderings.is_empty());
}

#[test]
fn a_helm_chart_waits_only_for_the_folder_that_owns_or_holds_its_config() {
    let chart =
        "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: db}, spec: {chart: db}}";
    let config = "{apiVersion: helm.cattle.io/v1, kind: HelmChartConfig, metadata: {name: db}}";
    let (words, lost) = ("metadata: [ # no HelmChartConfig for db", "metadata: [");
    let mut context = Context::default();
    let step = |context: &mut Context, others: &[(&str, &str)]| {
        let files = [&[("db/a.yaml", chart)], others].concat();
        let folders = Folders::read(&checkout("", &files), context).unwrap();
        let record = |path: &str| {
            let mut folder = Folder {
                path: path.to_owned(),
                ..Folder::default()
            };
            folders.note_configs(&mut folder);
            folder
        };
        context.before.folders = names(&folders).into_iter().map(record).collect();
        folders.renderings.iter().any(|it| it.folder == "db")
    };
    for (others, is_rendered) in [
        (&[("a/1.yaml", words)][..], true),
        (&[("a/1.yaml", config)], true),
        (&[("a/1.yaml", lost)], false),
        (&[("b/1.yaml", lost)], false),
        (&[("b/1.yaml", lost)], false),
        (&[("b/1.yaml", MAP)], true),
        (&[("b/1.yaml", lost)], true),
        (&[("b/1.yaml", lost), ("b/2.yaml", config)], false),
        (&[], true),
        (&[("c/kustomization.yaml", "resources: []")], false),
    ] {
        assert_eq!(step(&mut context, others), is_rendered, "{others:?}");
    }
    // As c41cf81e has recorded it.
    let problem = "db/a.yaml, document 1: HelmChart default/db: a may hold its HelmChartConfig, and cannot be read now";
    let folder = json!({"path": "db", "problem": problem});
    context.before.folders = vec![serde_json::from_value(folder).unwrap()];
    assert!(!step(&mut context, &[("a/1.yaml", lost)]));
}

#[test]
fn a_mistake_neither_prunes_an_application_nor_applies_its_base() {
    let mut files = [
        ("prod/kustomization.yaml", "resources: [../common]"),
        ("common/kustomization.yaml", "resources: []"),
        ("prod/patch.yaml", MAP),
    ];
    let mut context = Context::default();
    context.before.path_hashes = path_hashes(&read(&files).manifests);
    context.before.folders = vec![Folder {
        path: "prod".to_owned(),
        objects: 1,
        ..Folder::default()
    }];
    let rendering = read(&files).renderings.pop_first().unwrap();
    context.results.ended.insert(rendering, Ok(Arc::default()));
    for (mistake, cause) in [
        (files[0], Some("prints none")),
        (("prod/kustomization.yaml", "resources: [oops"), None),
        (
            ("prod/kustomisation.yaml", "resources: [../common]"),
            Some("has lost"),
        ),
        (
            ("prod/kustomize.yaml", "resources: [../common]"),
            Some("has lost"),
        ),
    ] {
        files[0] = mistake;
        let folders = Folders::read(&checkout("", &files), &context).unwrap();
        assert_eq!(names(&folders), ["prod"]);
        let obstacle = format!("{:?}", folders.obstacles["prod"]);
        assert!(
            obstacle.contains(cause.unwrap_or("Unrendered")),
            "{obstacle}"
        );
        context.before.path_hashes = path_hashes(&folders.manifests);
    }
}

#[test]
fn an_unused_base_fails_only_if_it_has_been_an_application() {
    let files = [
        ("a.yaml", MAP),
        ("base/kustomization.yaml", "resources: [web]"),
        ("base/web/kustomization.yaml", "resources: []"),
    ];
    let mut context = Context::default();
    context.before.path_hashes = path_hashes(&read(&files).manifests);
    // The first is how c41cf81e has recorded such a base.
    for (path, objects) in [("base", 0), ("base", 1), ("base/web", 1)] {
        let folder =
            json!({"path": path, "objects": objects, "problem": "held objects", "wasSound": true});
        context.before.folders = vec![serde_json::from_value(folder).unwrap()];
        let folders = Folders::read(&checkout("", &files), &context).unwrap();
        assert!(folders.obstacles.keys().eq((objects > 0).then_some(path)));
    }
}

#[test]
fn a_failing_folder_has_changed_only_if_its_own_files_have() {
    let files = [("a/1.yaml", MAP), ("a/2.yaml", "a: ["), ("b/1.yaml", MAP)];
    let mut folder = Folder {
        path: "a".to_owned(),
        problem: "broken".to_owned(),
        ..Folder::default()
    };
    read(&files).note_failure(&mut folder);
    let mut context = Context::default();
    context.before.folders = vec![folder];
    for (index, has_changed) in [(1, true), (2, false)] {
        let mut files = files;
        files[index].1 = "apiVersion: [";
        let parts = Folders::read(&checkout("", &files), &context)
            .unwrap()
            .set
            .parts;
        assert_eq!(parts[0].has_changed, has_changed);
        assert_eq!(
            parts[0].content.as_ref().unwrap_err()[0].to_string(),
            "ConfigMap default/a"
        );
    }
}

#[test]
fn a_file_that_cannot_be_parsed_is_a_mistake_only_among_manifests() {
    let folders = read(&[
        ("a/1.yaml", MAP),
        ("a/2.yaml", "a: ["),
        ("b/1.yaml", "a: ["),
    ]);
    assert!(folders.obstacles.keys().eq(["a"]));
    assert_eq!(folders.skipped, ["b/1.yaml"]);
}

#[test]
fn a_broken_manifest_does_not_pass_for_a_template() {
    for broken in [
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: b}",
        "apiVersion: v1\nkind: ConfigMap\ndata:\n  a: |\n    {{ .Alert }}\nmetadata: [",
    ] {
        let folders = read(&[
            ("a/1.yaml", MAP),
            ("a/2.yaml", broken),
            ("b/1.yaml", broken),
        ]);
        assert!(folders.obstacles.keys().eq(["a", "b"]), "{broken}");
    }
}

#[test]
fn a_preview_names_the_secrets_that_it_cannot_open() {
    let secret = ClusterSecret::parse(&"0123456789abcdef".repeat(2)).unwrap();
    let plain = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "data": {"a": "aHVzaA=="}});
    let text = sealed::seal(&plain, &secret).unwrap().to_string();
    let files = checkout("", &[("a.yaml", MAP), ("db.yaml", &text)]);
    for (secret, expected) in [(None, &["Secret default/db"][..]), (Some(secret), &[])] {
        let context = Context {
            secret,
            is_preview: true,
            ..Context::default()
        };
        let unopened = Folders::read(&files, &context).unwrap().unopened;
        let names: Vec<_> = unopened.iter().map(ToString::to_string).collect();
        assert_eq!(names, expected);
    }
}
