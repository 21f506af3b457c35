//! Plans for machines that exist only as facts.

use super::Action::{Nothing, Restart, Rewrite, Start};
use super::*;

fn empty(number: u8) -> Facts {
    Facts::empty(number)
}

fn wishes(settings: &[(&str, &str)]) -> Wishes {
    Wishes {
        settings: settings
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect(),
        ..Wishes::default()
    }
}

fn plan_from(machines: &[Facts], origin: &Origin, wishes: &Wishes) -> anyhow::Result<Vec<Step>> {
    steps(machines, origin, wishes, &[("amd64", "new")].into())
}

fn try_plan(machines: &[Facts], wishes: &Wishes) -> anyhow::Result<Vec<Step>> {
    plan_from(
        machines,
        &Origin::of(machines, &Record::default(), false),
        wishes,
    )
}

fn plan(machines: &[Facts], wishes: &Wishes) -> Vec<Step> {
    try_plan(machines, wishes).unwrap()
}

/// Carries out the plan, and returns its actions.
fn up(machines: &mut [Facts], wishes: &Wishes) -> Vec<Action> {
    let steps = plan(machines, wishes);
    for (facts, step) in machines.iter_mut().zip(&steps) {
        facts.settings = Some(settings::parse(&settings::render(&step.settings)).unwrap());
        facts.remembers = true;
        (facts.program, facts.unit, facts.process) =
            ("new".into(), sha256(UNIT.as_bytes()), Process::Current);
    }
    steps.iter().map(|step| step.action).collect()
}

#[test]
fn a_cluster_grows_without_restarts_and_new_machines_inherit_its_settings() {
    let mut machines = vec![empty(1)];
    let email = wishes(&[("acme-email", "me@example.com")]);
    assert_eq!(up(&mut machines, &email), [Start]);
    assert_eq!(up(&mut machines, &email), [Nothing]);
    machines.extend([2, 3, 4].map(empty));
    assert_eq!(
        up(&mut machines, &wishes(&[])),
        [Rewrite, Start, Start, Start]
    );
    let last = machines[3].settings.as_ref().unwrap();
    assert_eq!(last["acme-email"], "me@example.com");
    assert_eq!(last["listen"], "10.0.0.4:7443");
    assert_eq!(
        settings::seeds(last),
        ["10.0.0.1:7443", "10.0.0.2:7443", "10.0.0.3:7443"]
    );
    assert_eq!(
        up(&mut machines, &wishes(&[("acme-email", "")])),
        [Restart; 4]
    );
    assert!(
        !machines[0]
            .settings
            .as_ref()
            .unwrap()
            .contains_key("acme-email")
    );
}

#[test]
fn a_run_that_was_cut_off_is_finished() {
    let mut machines = [1, 2, 3, 4].map(empty);
    up(&mut machines, &wishes(&[]));
    machines[0].process = Process::Stale;
    machines[1].process = Process::Absent;
    machines[2].program = "old".into();
    assert_eq!(
        up(&mut machines, &wishes(&[])),
        [Restart, Start, Restart, Nothing]
    );
}

#[test]
fn empty_seeds_ask_a_machine_that_has_the_cluster() {
    let mut machines = [1, 2, 3, 4].map(empty);
    up(&mut machines, &wishes(&[]));
    machines[..3].clone_from_slice(&[1, 2, 3].map(empty));
    let seeds = settings::seeds(&plan(&machines, &wishes(&[]))[0].settings);
    assert!(seeds.contains(&"10.0.0.4:7443".to_owned()), "{seeds:?}");
}

#[test]
fn after_the_loss_of_all_machines_the_laptop_knows_the_backups() {
    let (settings, environment) =
        remembered(plan(&[empty(1)], &wishes(&[("snapshots", "s3://b")])).iter());
    let record = Record {
        settings,
        environment,
        ..Record::default()
    };
    let machines = [empty(2), empty(3)];
    let mut origin = Origin::of(&machines, &record, false);
    let new = plan_from(&machines, &origin, &wishes(&[])).unwrap();
    assert_eq!(new[0].settings["snapshots"], "s3://b");
    assert_eq!(founders(&new), [false, false]);
    origin.phase = Phase::Returning;
    let returning = plan_from(&machines, &origin, &wishes(&[])).unwrap();
    assert_eq!(founders(&returning), [true, false]);
    assert!(returning.iter().all(|it| it.restoring.is_some()));
}

fn founders(steps: &[Step]) -> Vec<bool> {
    steps
        .iter()
        .map(|it| it.settings.contains_key(INIT))
        .collect()
}

#[test]
fn a_restore_that_has_lost_its_founder_gets_another() {
    let mut machines = [1, 2].map(empty);
    up(&mut machines, &wishes(&[("snapshots", "s3://b")]));
    machines[0] = empty(3);
    assert_eq!(founders(&plan(&machines, &wishes(&[]))), [false, false]);
    machines[1].restoring = Some(Restoring::Volumes);
    assert_eq!(founders(&plan(&machines, &wishes(&[]))), [false, false]);
    machines[1].restoring = Some(Restoring::State);
    let steps = plan(&machines, &wishes(&[]));
    assert_eq!(founders(&steps), [false, true]);
    assert_eq!(steps[1].action, Start);
    assert_eq!(
        settings::seeds(&steps[0].settings),
        ["10.0.0.2:7443", "10.0.0.3:7443"]
    );
    let serving = Origin::of(&machines, &Record::default(), true);
    let steps = plan_from(&machines, &serving, &wishes(&[])).unwrap();
    assert_eq!(founders(&steps), [false, false]);
}

#[test]
fn a_fixed_setting_keeps_the_value_that_the_cluster_has() {
    let mut machines = [empty(1)];
    up(&mut machines, &wishes(&[("service-cidr", "172.29.0.0/16")]));
    let change = |key, value| try_plan(&machines, &wishes(&[(key, value)]));
    for value in ["172.30.0.0/16", ""] {
        let error = change("service-cidr", value).err().unwrap().to_string();
        assert!(error.contains("cannot change"), "{error}");
    }
    change("service-cidr", "172.29.0.0/16").unwrap();
    change("pod-cidr", "10.42.0.0/16").unwrap();
}

#[test]
fn a_moved_node_is_a_seed_at_its_new_address() {
    let mut machines = [1, 2].map(empty);
    up(&mut machines, &wishes(&[]));
    machines[0].former_address = Some(machines[0].address);
    (machines[0].address, machines[0].process) = (empty(9).address, Process::Absent);
    assert_eq!(up(&mut machines, &wishes(&[])), [Start, Rewrite]);
    let [moved, other] = machines.map(|it| it.settings.unwrap());
    assert_eq!(moved["api"], "10.0.0.9:6443");
    assert_eq!(settings::seeds(&other), ["10.0.0.9:7443", "10.0.0.2:7443"]);
}

#[test]
fn machines_with_one_host_name_get_names_of_their_own() {
    let machines = [1, 2].map(|number| Facts {
        host_name: "Debian.lan".into(),
        ..empty(number)
    });
    assert_eq!(
        plan(&machines, &wishes(&[]))[1].settings["name"],
        "debian-10-0-0-2"
    );
}

#[test]
fn a_cluster_with_a_vault_is_adopted_and_no_disk_gets_its_secret() {
    let mut machines = [empty(1)];
    up(&mut machines, &wishes(&[]));
    let settings = machines[0].settings.as_mut().unwrap();
    settings.insert("secret".to_owned(), "azure://vault/kagero".into());
    machines[0].secret = None;
    let error = secret(None, &machines, "a").unwrap_err().to_string();
    assert!(error.contains("--secret FILE"), "{error}");
    assert_eq!(secret(Some("own"), &machines, "a").unwrap(), Some("own"));
    let step = plan(&machines, &wishes(&[("max-pods", "50")])).remove(0);
    assert_eq!(step.settings["secret"], "azure://vault/kagero");
    let grown = try_plan(&[machines[0].clone(), empty(2)], &wishes(&[]));
    let error = grown.err().unwrap().to_string();
    assert!(error.starts_with("root@m2: it has no node"), "{error}");
}

#[test]
fn another_secret_and_a_newer_program_are_refused() {
    let holder = |number, secret: &str| Facts {
        secret: Some(secret.into()),
        ..empty(number)
    };
    let (one, other) = (holder(1, "first\n"), holder(2, "second\n"));
    assert_eq!(
        secret(None, &[empty(3), one.clone()], "a").unwrap(),
        Some("first\n")
    );
    for own in [None, Some("first")] {
        let error = secret(own, &[one.clone(), other.clone()], "a")
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("root@m2: ") && !error.contains("second"),
            "{error}"
        );
    }
    let newer = Facts {
        version: "99.0.0".into(),
        ..empty(1)
    };
    assert!(try_plan(&[newer], &wishes(&[])).is_err());
}

#[test]
fn a_name_that_is_no_setting_is_removed_only_where_it_stands() {
    let mut machines = vec![empty(1)];
    up(&mut machines, &wishes(&[]));
    let removal = wishes(&[("max-podz", "")]);
    let error = try_plan(&machines, &removal).err().unwrap().to_string();
    assert!(error.contains("unknown setting `max-podz`"), "{error}");
    let file = machines[0].settings.as_mut().unwrap();
    file.insert("max-podz".to_owned(), "3".into());
    assert!(
        !plan(&machines, &removal)[0]
            .settings
            .contains_key("max-podz")
    );
}

#[test]
fn machines_that_differ_in_a_setting_of_the_cluster_are_found() {
    let mut machines = vec![empty(1), empty(2)];
    up(&mut machines, &wishes(&[]));
    let file = machines[1].settings.as_mut().unwrap();
    let by_hand = [
        ("pod-security", "privileged"),
        ("max-pods", "5"),
        ("voters", "3"),
    ];
    file.extend(by_hand.map(|(key, value)| (key.to_owned(), value.into())));
    let found = |wishes| {
        let steps = plan(&machines, &wishes);
        disagreements(&[("a", &steps[0]), ("b", &steps[1])])
    };
    assert_eq!(found(wishes(&[])), [("pod-security", ["a", "b"])]);
    assert_eq!(found(wishes(&[("pod-security", "")])), []);
}

#[test]
fn a_secret_that_is_being_replaced_is_not_taken_for_another_clusters() {
    let mut machines = vec![empty(1)];
    machines[0].secret = Some("old\n".to_owned());
    let error = secret(Some("new\nold\n"), &machines, "a")
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("being replaced") && !error.contains("uninstall"),
        "{error}"
    );
}
