//! Plans for machines that exist only as facts.

use super::Action::{Nothing, Restart, Rewrite, Start};
use super::*;

fn empty(number: u8) -> Facts {
    Facts {
        destination: format!("root@m{number}"),
        address: [10, 0, 0, number].into(),
        host_name: format!("m{number}"),
        boot: number.to_string(),
        architecture: "amd64",
        program: String::new(),
        unit: String::new(),
        version: String::new(),
        process: Process::Absent,
        settings: None,
        environment: Environment::new(),
        secret: None,
    }
}

fn wishes(settings: &[(&str, &str)]) -> Wishes {
    Wishes {
        settings: settings
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect(),
        programs: [("amd64", "new".to_owned())].into(),
        ..Wishes::default()
    }
}

fn plan(machines: &[Facts], wishes: &Wishes) -> Vec<Step> {
    steps(
        &machines.iter().collect::<Vec<_>>(),
        &Record::default(),
        wishes,
    )
    .unwrap()
}

/// Carries out the plan, and returns its actions.
fn up(machines: &mut [Facts], wishes: &Wishes) -> Vec<Action> {
    let steps = plan(machines, wishes);
    for (facts, step) in machines.iter_mut().zip(&steps) {
        facts.settings = Some(settings::parse(&settings::render(&step.settings)).unwrap());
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
        machines: Vec::new(),
        lost: vec![empty(1).address],
    };
    let step = &steps(&[&empty(2)], &record, &wishes(&[])).unwrap()[0];
    assert_eq!(step.settings["snapshots"], "s3://b");
    assert_eq!(settings::seeds(&step.settings), ["10.0.0.2:7443"]);

    let founders = |machines: &[&Facts], record: &Record| -> Vec<bool> {
        let steps = steps(machines, record, &wishes(&[])).unwrap();
        steps
            .iter()
            .map(|it| it.settings.contains_key(INIT))
            .collect()
    };
    assert_eq!(founders(&[&empty(2), &empty(3)], &record), [true, false]);
    let mut member = [empty(3)];
    up(&mut member, &wishes(&[("snapshots", "s3://b")]));
    assert_eq!(founders(&[&empty(2), &member[0]], &record), [false, false]);
    let lost = Vec::new();
    assert_eq!(founders(&[&empty(2)], &Record { lost, ..record }), [false]);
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
fn another_secret_and_a_newer_program_are_refused() {
    let holder = |number, secret: &str| Facts {
        secret: Some(secret.into()),
        ..empty(number)
    };
    let (one, other) = (holder(1, "first\n"), holder(2, "second\n"));
    assert_eq!(
        secret(None, &[&empty(3), &one], "a").unwrap(),
        Some("first\n")
    );
    for own in [None, Some("first")] {
        let error = secret(own, &[&one, &other], "a").unwrap_err().to_string();
        assert!(
            error.starts_with("root@m2: ") && !error.contains("second"),
            "{error}"
        );
    }
    let newer = Facts {
        version: "99.0.0".into(),
        ..empty(1)
    };
    assert!(steps(&[&newer], &Record::default(), &wishes(&[])).is_err());
}
