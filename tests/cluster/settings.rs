//! A cluster of real processes tells in which settings its nodes differ, and saves them for `kagero saved`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kagero::env::test_ports::reserve_addresses;
use serde_json::{Value, json};

use crate::fixtures::dev::{FORMATION_TIMEOUT, until};
use crate::fixtures::machines::Machines;

const URL: &str = "http://127.0.0.1:9/s3cr3t-of-the-url";

fn write_private(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn expect(is_met: bool, seen: &Value) -> Result<(), String> {
    is_met.then_some(()).ok_or_else(|| seen.to_string())
}

#[test]
fn a_difference_is_told_and_what_all_members_have_is_saved_and_outlives_the_secret() {
    let seeds: [String; 2] = reserve_addresses();
    let mut machines = Machines::new(&seeds);
    let [secret, store, config] = ["secret", "store", "yaml"].map(|it| machines.file("all", it));
    let [old, new] = [(); 2].map(|()| machines.kagero(&["secret"]).1);
    write_private(&secret, &old);
    fs::create_dir(&store).unwrap();
    let (secret_path, url) = (
        secret.to_str().unwrap(),
        format!("file://{}", store.display()),
    );
    fs::write(
        &config,
        format!("secret: {secret_path}\nsnapshots: {url}\n"),
    )
    .unwrap();
    let config = config.to_str().unwrap();
    let saved = |machines: &Machines| {
        let (code, output, errors) = machines.kagero(&["saved", "--config", config]);
        assert_eq!(code, 0, "{errors}");
        serde_json::from_str::<Value>(&output).unwrap()["backup"].take()
    };
    let causes = |machines: &Machines| {
        let server = format!("https://{}", machines.get("n1").api);
        let status = [
            "status",
            "-o",
            "json",
            "--secret",
            secret_path,
            "--server",
            &server,
        ];
        let output = machines.kagero(&status).1;
        assert!(!output.contains("s3cr3t"), "{output}");
        let status: Value = serde_json::from_str(&output).unwrap_or_default();
        let lists = ["problems", "pending"].map(|list| status[list].as_array());
        let entries = lists.into_iter().flatten().flatten();
        let about_settings = entries.filter(|it| it["id"].as_str().unwrap().ends_with("/settings"));
        let cause = |it: &Value| json!([it["reason"], it["object"]["name"], it["cause"]]);
        about_settings.map(cause).collect::<Value>()
    };
    let start = |machines: &mut Machines, number: usize, own: &[&str]| {
        let flags = [
            "--config",
            config,
            "--snapshot-interval",
            "1s",
            "--notify",
            URL,
        ];
        machines.start(
            &format!("n{number}"),
            &seeds[number - 1],
            &[&flags, own].concat(),
        );
    };
    assert_eq!(saved(&machines), Value::Null);
    assert_eq!(fs::read_dir(&store).unwrap().count(), 0, "it only reads");

    start(
        &mut machines,
        1,
        &["--pod-security", "restricted", "--notify-after", "3m"],
    );
    start(
        &mut machines,
        2,
        &["--pod-security", "restricted", "--notify-after", "180s"],
    );
    let backup = until("the saved settings", FORMATION_TIMEOUT, || {
        let backup = saved(&machines);
        expect(
            backup["settings"].is_object() && backup["nodes"][1].is_object(),
            &backup,
        )
        .map(|()| backup)
    });
    assert_eq!(backup["settings"]["pod-security"], "restricted");
    assert_eq!(backup["settings"]["notify"], URL);
    assert_eq!(backup["settings"]["name"], Value::Null);
    assert_eq!(backup["nodes"][1]["address"], *seeds[1]);

    machines.stop("n2");
    start(
        &mut machines,
        2,
        &["--notify-after", "180s", "--service-cidr", "10.44.0.0/16"],
    );
    until("both differences", FORMATION_TIMEOUT, || {
        let causes = causes(&machines);
        let differs = json!([
            "SettingDiffers",
            "pod-security",
            "n1 has `restricted`; n2 has `baseline`"
        ]);
        let is_told = causes[0][0] == "SettingCannotChange" && causes[1] == differs;
        expect(is_told && causes[2].is_null(), &causes)
    });

    let only_new = machines.file("all", "new");
    write_private(&only_new, &new);
    write_private(&secret, &format!("{new}{old}"));
    let with_new = [
        "saved",
        "--config",
        config,
        "--secret",
        only_new.to_str().unwrap(),
    ];
    let backup = until("the new secret opens all", FORMATION_TIMEOUT, || {
        let (_, output, errors) = machines.kagero(&with_new);
        let mut answer: Value = serde_json::from_str(&output).map_err(|_| errors)?;
        let backup = answer["backup"].take();
        expect(backup["unreadable"] == json!([]), &backup).map(|()| backup)
    });
    let settings = &backup["settings"];
    assert_eq!(settings["notify"], URL);
    assert_eq!(settings["pod-security"], "restricted");
    assert_eq!(settings["service-cidr"], "10.43.0.0/16");

    write_private(&only_new, &machines.kagero(&["secret"]).1);
    let (code, output, errors) = machines.kagero(&with_new);
    assert_eq!((code, &*output), (1, ""));
    assert!(errors.contains("another cluster secret"), "{errors}");
    for name in ["n1", "n2"] {
        let log = fs::read_to_string(machines.file(name, "log")).unwrap();
        assert!(!log.contains("s3cr3t"), "{log}");
    }
}
