//! `SERVICE=COUNT`, of `kagero compose scale` and `up --scale`.

use std::str::FromStr;

use anyhow::ensure;
use clap::Args;
use serde_json::Value;

use crate::plan::PlanArgs;

#[derive(Args, Debug)]
pub struct ScaleArgs {
    /// The services, each with its number of containers
    #[arg(value_name = "SERVICE=COUNT", required = true)]
    pub counts: Vec<Scale>,
    #[command(flatten)]
    pub plan: PlanArgs,
}

#[derive(Clone, Debug)]
pub struct Scale {
    pub service: String,
    count: u16,
}

impl FromStr for Scale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('=');
        let scale = parts.and_then(|(service, count)| {
            Some(Self {
                service: service.to_owned(),
                count: count.parse().ok()?,
            })
        });
        scale.ok_or("give a service and a number, such as web=2")
    }
}

/// Writes the counts into the project, as if its file had them.
pub fn apply(scales: &[Scale], config: &mut Value) -> anyhow::Result<()> {
    for Scale {
        service: key,
        count,
    } in scales
    {
        let service = &config["services"][key];
        ensure!(
            service.is_object(),
            "cannot scale {key}: no enabled service has this name"
        );
        ensure!(
            service["deploy"]["mode"] != "global",
            "cannot scale {key}, which runs on each node; remove its `deploy.mode`"
        );
        let service = &mut config["services"][key];
        (service["scale"], service["deploy"]["replicas"]) = (Value::Null, (*count).into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_count_replaces_the_files() {
        let scaled = |text: &str| {
            let mut config =
                json!({"services": {"web": {"scale": 5}, "agent": {"deploy": {"mode": "global"}}}});
            apply(&[text.parse().ok()?], &mut config).ok()?;
            Some(config["services"]["web"].take())
        };
        let expected = json!({"scale": null, "deploy": {"replicas": 0}});
        assert_eq!(scaled("web=0"), Some(expected));
        for wrong in ["web", "web=-1", "web=many", "db=1", "agent=2"] {
            assert_eq!(scaled(wrong), None, "{wrong}");
        }
    }
}
