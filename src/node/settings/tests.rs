//! Tests of the table, and of the ways to read it.

use serde_json::json;

use super::*;

fn given(pairs: &[(&str, &str)]) -> Given {
    let pair = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
    pairs.iter().map(pair).collect()
}

#[test]
fn the_flags_are_consistent_and_the_defaults_are_not_given() {
    Settings::augment_args(Command::new("run")).debug_assert();
    let settings = Settings::default();
    assert_eq!((settings.voters, settings.given().len()), (3, 0));
    for row in TABLE.iter() {
        assert!(row.same(row.default, None), "{}", row.name);
        assert!(row.fixed.is_none() || row.scope == Scope::Cluster);
    }
}

#[test]
fn texts_with_one_meaning_are_the_same() {
    for (name, one, other, is_same) in [
        ("snapshot-interval", Some("1m"), None, true),
        ("snapshot-interval", Some("2m"), None, false),
        ("pod-security", Some("baseline"), None, true),
        (
            "pod-security",
            Some("restricted"),
            Some("privileged"),
            false,
        ),
        ("pod-security", Some("of-a-later-release"), None, false),
        (
            "pod-cidr",
            Some("fd00:0042::/56"),
            Some("fd00:42::/56"),
            true,
        ),
        ("machines", Some("a=1,b=0-2"), Some("b=0-2,a=1-1"), true),
        ("snapshots", Some("s3://b/p/"), Some("s3://b/p"), true),
        ("snapshots", Some("s3://b/p"), None, false),
        ("backup-volumes", Some("1d"), Some("24h"), true),
        ("auto-recover", Some("false"), None, true),
        ("auto-recover", Some("yes"), Some("true"), true),
        ("auto-recover", Some("true"), None, false),
        ("notify", Some("https://a/1"), Some("https://a/2"), false),
    ] {
        let row = row(name).unwrap();
        assert_eq!(row.same(one, other), is_same, "{name}: {one:?}, {other:?}");
    }
}

#[test]
fn a_file_gives_the_texts_of_flags() {
    let file = json!({"init": "yes", "require-init": "off", "seeds": ["a:1", "b:2"], "machines": {"a": "1"}, "voters": null});
    let in_file = given_in_file(file.as_object().unwrap()).unwrap();
    let settings = Settings::from_given(&in_file).unwrap();
    assert!(settings.init && !settings.require_init);
    assert_eq!(settings.seeds, ["a:1", "b:2"]);
    let expected = [("init", "true"), ("machines", "a=1"), ("seeds", "a:1,b:2")];
    assert_eq!(*settings.given(), given(&expected));
}

#[test]
fn an_error_names_the_setting_and_what_it_takes() {
    let check = |name, text| row(name).and_then(|row| row.check(text));
    assert_eq!(check("oidc-client-id", "a"), Ok(()));
    for (name, text, cause) in [
        ("voter-count", "3", "unknown setting `voter-count`"),
        ("voters", "2", "'--voters <N>': expected 1, 3 or 5"),
        ("init", "maybe", "`init`: expected true or false"),
        ("pod-cidr", "10.42.0.1/16", "start of its block"),
    ] {
        let error = check(name, text).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
    let alone = Settings::from_given(&given(&[("oidc-client-id", "a")]));
    assert!(alone.unwrap_err().to_string().contains("--oidc-issuer-url"));
}

#[test]
fn secret_values_are_not_printed() {
    let pairs = [("notify", "https://a/hunter2"), ("voters", "5")];
    let settings = Settings::from_given(&given(&pairs)).unwrap();
    let expected = r#"{"notify": "[hidden]", "voters": "5"}"#;
    assert_eq!(format!("{settings:?}"), expected);
}

/// A tenant's stored plan is named by a digest of its members' and its workers' files, so a setting that changed sides
/// would restart all tenants.
#[test]
fn released_settings_keep_their_place_in_tenants() {
    for (roles, names) in [
        (
            None,
            "advertise advertise-api api api-address boot-id data-dir die-with-parent dns-command init listen local-snapshots \
             machine-id name node-ip require-init run-dir runtime secret seeds token voter voters",
        ),
        (
            Some(Roles::Members),
            "acme-email acme-server audit auto-recover backup-volumes cloud heartbeat image-quota insecure-listen \
             kubernetes-version log machine-budget machine-idle-time machine-prices machines manifests manifests-helm-image \
             manifests-interval manifests-kustomize-image manifests-mode manifests-token notify notify-after notify-format \
             oidc-ca-file oidc-client-id oidc-groups-claim oidc-groups-prefix oidc-issuer-url oidc-required-claim \
             oidc-username-claim oidc-username-prefix open-snapshots pod-security restore-from snapshot-interval snapshots \
             state-quota sync-writes",
        ),
        (
            Some(Roles::Workers),
            "dns-upstream image-dir ingress ingress-access-log ingress-access-log-format max-pods node-labels oci-runtime \
             pod-log-files public-address reserved-cpu reserved-memory user-namespaces",
        ),
        (
            Some(Roles::Both),
            "ingress-trusted-proxies load-balancer-range pod-cidr pod-network registry-mirrors registry-port service-cidr",
        ),
    ] {
        for name in names.split(' ') {
            assert_eq!(row(name).unwrap().in_tenants, roles, "{name}");
        }
    }
}
