//! The label `kagero.dev/schedule`, which makes a service a CronJob.

use kagero_resource::cache::endings::Policy;
use kagero_resource::cron::{Schedule, time_zone};
use serde_json::{Value, json};

use super::labels::{self, SCHEDULE};
use super::restart::{self, Restart};
use super::{Field, Service, sites};

/// The API's limit, which leaves room for the time in the names of its Jobs.
const NAME_BYTES_MAX: usize = 52;
/// As for a Job without a `backoffLimit`.
const RETRIES: u32 = 6;

pub fn label<'a>(service: &Field<'a>) -> Option<Field<'a>> {
    labels::find(service, SCHEDULE)
}

/// The spec of the CronJob. `job` is that of its Jobs.
pub fn spec(service: &Service<'_>, label: &Field<'_>, mut job: Value) -> Value {
    check_service(service, label);
    job["backoffLimit"] = match service.restart {
        Restart::By(Policy::OnFailure(limit)) => limit.unwrap_or(RETRIES),
        _ => 0,
    }
    .into();
    let (zone, schedule) = parse(label.text().unwrap_or_default()).unwrap_or_else(|cause| {
        label.refuse(format!(
            "{cause}; write minute, hour, day, month and weekday, as in `30 3 * * *` or `CRON_TZ=Europe/Berlin 30 3 * * mon-fri`"
        ));
        Default::default()
    });
    json!({
        "schedule": schedule, "timeZone": zone, "concurrencyPolicy": "Forbid",
        "jobTemplate": {"metadata": service.metadata(), "spec": job},
    })
}

/// The time zone, if the text begins with one, and the rest.
fn parse(text: &str) -> Result<(Option<&str>, &str), String> {
    let text = text.trim();
    let zoned = text.strip_prefix("CRON_TZ=").or(text.strip_prefix("TZ="));
    let (name, schedule) = match zoned.map(|it| it.split_once(' ').unwrap_or((it, ""))) {
        Some((name, schedule)) => (Some(name), schedule.trim()),
        None => (None, text),
    };
    let zone = name.unwrap_or("UTC");
    let zone = time_zone(zone).ok_or_else(|| format!("{zone:?} is no time zone"))?;
    let parsed = Schedule::parse(schedule).map_err(|error| error.to_string())?;
    match parsed.next(jiff::Timestamp::UNIX_EPOCH, &zone) {
        Some(_) => Ok((name, schedule)),
        None => Err(format!("{schedule:?} is never due")),
    }
}

fn check_service(service: &Service<'_>, label: &Field<'_>) {
    let field = &service.field;
    if !sites::ports(service).is_empty() || field.get("ports").is_set() {
        label.refuse("a service that runs only at times cannot have a site or `ports`; give the scheduled command a service of its own");
    }
    if field.value["deploy"]["mode"] == "global" {
        label.refuse("a global service cannot have a schedule; remove `deploy.mode`");
    }
    if service.shares_pod {
        label.refuse(
            "another service needs its network all the time; give each a network of its own",
        );
    }
    if service.name.len() > NAME_BYTES_MAX {
        label.refuse(format!(
            "needs a name of at most {NAME_BYTES_MAX} letters; rename the service"
        ));
    }
    let restart = restart::key(field);
    if service.restart == Restart::Always && restart.is_set() {
        restart.warn("has no effect beside a schedule; `on-failure` repeats a run that has failed");
    }
}

#[cfg(test)]
mod tests {
    use super::super::labels::HOST;
    use super::super::order::{COMPLETED, HEALTHY};
    use super::super::tests::attempt;
    use super::*;

    #[test]
    fn a_schedule_makes_a_cron_job_with_the_volumes() {
        let dump = json!({
            "labels": {SCHEDULE: "CRON_TZ=Europe/Berlin 30 3 * * *"}, "restart": "on-failure:2",
            "volumes": [{"type": "volume", "source": "data", "target": "/data"}],
        });
        let services = json!({"dump": dump, "web": {"depends_on": {"dump": {"required": true}}}});
        let project = attempt(json!({"services": services}), &[]).unwrap();
        let find = |kind| {
            project
                .objects
                .iter()
                .find(|it| it["kind"] == kind)
                .unwrap()
        };
        let spec = &find("CronJob")["spec"];
        assert_eq!(
            ["schedule", "timeZone", "concurrencyPolicy"].map(|key| &spec[key]),
            ["30 3 * * *", "Europe/Berlin", "Forbid"]
        );
        assert_eq!(spec["jobTemplate"]["spec"]["backoffLimit"], 2);
        assert_eq!(crate::json::claims(find("CronJob")).count(), 1);
        assert!(crate::json::pod_spec(find("Deployment"))["initContainers"].is_null());
    }

    #[test]
    fn what_would_never_run_or_never_answer_is_refused() {
        let at = |schedule: &str| json!({"a": {"labels": {SCHEDULE: schedule}}});
        let beside = |other| json!({"a": {"labels": {SCHEDULE: "@daily"}}, "b": other});
        for (services, cause) in [
            (at(""), "5 fields"),
            (at("0 0 30 2 *"), "never due"),
            (at("TZ=Mars/Olympus @daily"), "no time zone"),
            (
                json!({"a": {"labels": {SCHEDULE: "@daily", HOST: "a.example:80"}}}),
                "a site",
            ),
            (
                json!({"a": {"labels": {SCHEDULE: "@daily"}, "ports": [{"target": 80}]}}),
                "`ports`",
            ),
            (
                beside(json!({"depends_on": {"a": {"condition": COMPLETED}}})),
                "schedule",
            ),
            (
                beside(json!({"depends_on": {"a": {"condition": HEALTHY}}})),
                "schedule",
            ),
            (beside(json!({"network_mode": "service:a"})), "its network"),
        ] {
            let refusals = attempt(json!({"services": services}), &[]).unwrap_err();
            assert!(refusals.to_string().contains(cause), "{refusals}");
        }
    }
}
