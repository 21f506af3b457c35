//! Tests of what `coredns-custom` says about names, and of its warnings.

use serde_json::json;

use super::*;

fn read(key: &str, text: &str) -> (Corefile, Vec<String>) {
    Corefile::read(&json!({"data": {key: text}}))
}

fn verdict(corefile: &Corefile, name: &str) -> String {
    match corefile.find(name).1 {
        Verdict::Host(host) => format!("{:?} {:?}", host.addresses, host.ttl),
        Verdict::Unlisted => "unlisted".to_owned(),
        Verdict::Forward(servers) => format!("{servers:?}"),
    }
}

#[test]
fn the_block_of_the_longest_zone_decides_however_the_file_was_saved() {
    let text = "Home.Test:53, lab.test { # at home
        forward . 192.0.2.53 [2001:db8::53]:5353 {
            except public.home.test
        }
        hosts {
            192.0.2.7 NAS.home.test files.home.test.
            2001:db8::7\tnas.home.test
            ttl 60
            fallthrough home.test
        }
    }
    inner.home.test { forward . 192.0.2.54 }
    self.test { forward . 127.0.0.1 }\n";
    for text in [
        text.to_owned(),
        format!("\u{feff}{}", text.replace('\n', "\r\n")),
    ] {
        let (corefile, warnings) = read("a.server", &text);
        assert_eq!(warnings, [""; 0]);
        for (name, expected) in [
            ("nas.home.test.", "{192.0.2.7, 2001:db8::7} Some(60)"),
            ("tv.home.test.", "[192.0.2.53:53, [2001:db8::53]:5353]"),
            ("a.public.home.test.", "[]"),
            ("a.inner.home.test.", "[192.0.2.54:53]"),
            ("a.lab.test.", "unlisted"),
            ("myhome.test.", "[]"),
            ("a.self.test.", "[]"),
            (".", "[]"),
        ] {
            assert_eq!(verdict(&corefile, name), expected, "{name}");
        }
        let names = corefile.names_of([192, 0, 2, 7].into());
        assert_eq!(names, ["nas.home.test.", "files.home.test."]);
    }
}

#[test]
fn names_are_rewritten() {
    let text = r#"rewrite name Git.example git.tools
        rewrite continue name prefix old new
        rewrite name suffix .corp .svc answer auto
        rewrite name substring blue green
        rewrite stop {
            name regex "^(.*)\.apps\.example\.$" {1}.default
            answer name (.*)\.default {1}.apps.example
        }
        rewrite name exact git.tools never"#;
    let (corefile, warnings) = read("a.override", text);
    assert_eq!(warnings, [""; 0]);
    for (name, expected) in [
        ("git.example.", Some("git.tools.")),
        ("a.git.example.", None),
        ("old.db.corp.", Some("new.db.svc.")),
        ("old.db.", Some("new.db.")),
        ("a.blue.b.", Some("a.green.b.")),
        ("web.apps.example.", Some("web.default.")),
    ] {
        assert_eq!(corefile.find(name).0.as_deref(), expected, "{name}");
    }
}

#[test]
fn a_line_that_is_not_served_is_named_and_spares_the_others() {
    for (line, reason) in [
        (
            "template IN A { answer \"{{ .Name }} 60 IN A 192.0.2.1\" }",
            "only hosts",
        ),
        ("cache 30", "remove it"),
        ("forward . tls://192.0.2.53", "plain DNS"),
        ("forward .", "expected forward"),
        ("forward a.test 192.0.2.53 { force_tcp }", "`force_tcp`"),
        ("forward a.test ::2 ::3 ::4 ::5", "first 3"),
        ("forward a.cluster.local 192.0.2.53", "never forwarded"),
        ("rewrite type ANY HINFO", "only this form"),
        ("rewrite name regex ( a", "invalid pattern"),
        ("rewrite name *.a.test b", "wildcard"),
        ("hosts /etc/hosts", "no file"),
        ("hosts { 192.0.2.300 a.test }", "IP address"),
        ("hosts { 192.0.2.3 *.a.test }", "wildcard"),
        ("hosts none a.test { 192.0.2.3 b.test }", "outside"),
    ] {
        let (corefile, warnings) = read(
            "a.override",
            &format!("\n{line}\nhosts {{ 192.0.2.7 nas }}"),
        );
        let [warning] = &warnings[..] else {
            panic!("{line}: {warnings:?}");
        };
        assert!(
            warning.starts_with("data[a.override], line 2: "),
            "{warning}"
        );
        assert!(warning.contains(reason), "{warning}");
        assert_eq!(verdict(&corefile, "nas."), "{192.0.2.7} None");
        assert_eq!(verdict(&corefile, "example.org."), "[]");
    }
}

#[test]
fn a_key_or_block_that_is_not_served_is_named() {
    for (key, text, reason) in [
        ("Corefile", "", "must end with"),
        (
            "a.server",
            "\na.test {\nhosts {\n}",
            "line 2: the block lacks",
        ),
        ("a.server", "a.test{\n}", "line 1: a { needs a space"),
        ("a.server", "\n}", "line 2: } closes no block"),
        ("a.override", "a.test:53 { forward . ::2 }", "NAME.server"),
        ("a.server", &"a { ".repeat(100), "too many blocks"),
        ("a.server", "hosts { 192.0.2.7 nas }", "NAME.override"),
        ("a.server", "a.test:5353 { log }", "port 53"),
        (
            "a.server",
            "a { forward . ::2 }\na { log }",
            "a block already",
        ),
        (
            "a.override",
            &"rewrite name a b\n".repeat(1_040),
            "10 more lines",
        ),
    ] {
        let warnings = read(key, text).1;
        assert!(warnings.last().unwrap().contains(reason), "{warnings:?}");
    }
}

#[test]
fn config_maps_that_the_dns_does_not_read_get_a_warning() {
    for (namespace, name, count) in [
        ("kube-system", "coredns", 1),
        ("kube-system", "kube-dns", 1),
        ("default", "coredns-custom", 1),
        ("kube-system", "coredns-custom", 0),
        ("default", "coredns", 0),
    ] {
        let config_map = json!({"metadata": {"namespace": namespace, "name": name}});
        assert_eq!(warnings(&config_map, None).len(), count, "{config_map}");
    }
}
