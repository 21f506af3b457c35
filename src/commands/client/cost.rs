//! `kagero status --cost`: what the cluster has cost this month.
//!
//! The leader records the costs per machine size (instance type) in a [`Ledger`], which is stored in a ConfigMap. This
//! command prints the ledger, and the further items that the setting `fixed-costs` names.

use std::collections::BTreeMap;

use anyhow::Context;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use kagero_records::ledger::{LEDGER_NAME, LEDGER_NAMESPACE, Ledger};
use kagero_transport::clock::{Clock, SystemClock};
use serde::Serialize;

use super::client::Client;
use super::output::{OutputFormat, print_stderr, table};

/// The clouds' usual month.
const HOURS_PER_MONTH: f64 = 730.0;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Bill {
    #[serde(flatten)]
    ledger: Ledger,
    fixed: BTreeMap<String, FixedCost>,
    price_source: Option<String>,
}

/// An item that costs the same whether or not machines run.
#[derive(Serialize)]
struct FixedCost {
    monthly: f64,
    /// For the part of the month that has passed.
    cost: f64,
}

impl Bill {
    /// A cluster that starts no machines has no ledger, and its fixed costs are its whole bill.
    fn of(
        ledger: Option<Ledger>,
        saved: BTreeMap<String, String>,
        now: Timestamp,
    ) -> anyhow::Result<Self> {
        let is_all_fixed = saved.contains_key("fixed-costs") && !saved.contains_key("machines");
        let ledger = ledger.or_else(|| is_all_fixed.then(|| Ledger::empty(now))).context(
            "no costs are known yet. With the setting `machines`, they need a minute with a leader. For rented servers, give \
             their monthly price: kagero up --set fixed-costs=servers=15",
        )?;
        Self::new(ledger, saved)
    }

    /// `saved` has the text of the cluster's settings.
    fn new(ledger: Ledger, mut saved: BTreeMap<String, String>) -> anyhow::Result<Self> {
        let now = ledger.until.to_zoned(TimeZone::UTC);
        let days = f64::from(now.day() - 1) + f64::from(now.hour()) / 24.0;
        let share = days / f64::from(now.days_in_month());
        let mut fixed = BTreeMap::new();
        let items = saved.remove("fixed-costs").unwrap_or_default();
        for item in items.split_terminator(',') {
            let parsed = kagero_settings::values::fixed_cost(item).map_err(anyhow::Error::msg);
            let (name, monthly) = parsed.context("the saved setting `fixed-costs`")?;
            let cost = monthly * share;
            fixed.insert(name, FixedCost { monthly, cost });
        }
        Ok(Self {
            ledger,
            fixed,
            price_source: saved.remove("price-source"),
        })
    }

    fn render(&self) -> String {
        let has_machines = !self.ledger.sizes.is_empty() || self.fixed.is_empty();
        let mut parts = Vec::from_iter(
            has_machines
                .then(|| render(&self.ledger) + if self.fixed.is_empty() { "" } else { "\n" }),
        );
        if !self.fixed.is_empty() {
            let mut items = table(&["ITEM", "A MONTH", "COST"]);
            let (mut so_far, mut month) = (
                self.ledger.cost(),
                hourly_cost(&self.ledger) * HOURS_PER_MONTH,
            );
            for (name, it) in &self.fixed {
                items.add_row([
                    name.clone(),
                    format!("{:.2}", it.monthly),
                    format!("{:.2}", it.cost),
                ]);
                (so_far, month) = (so_far + it.cost, month + it.monthly);
            }
            let is_whole = self.ledger.sizes.values().all(|it| it.price > 0.0);
            let without = if is_whole {
                ""
            } else {
                ", without the sizes whose price is not known"
            };
            parts.push(format!(
                "{}\n\nin all: {so_far:.2} so far, and {month:.2} for a whole month as it runs now{without}\n",
                items.trim_fmt()
            ));
        }
        parts.extend(self.price_source.iter().map(|it| format!("prices: {it}\n")));
        parts.concat()
    }
}

fn hourly_cost(ledger: &Ledger) -> f64 {
    let sizes = ledger.sizes.values();
    sizes.map(|it| it.running as f64 * it.price).sum()
}

/// This month's costs; `None` if the cluster records none.
pub async fn ledger(client: &Client) -> anyhow::Result<Option<Ledger>> {
    let path = format!("/api/v1/namespaces/{LEDGER_NAMESPACE}/configmaps/{LEDGER_NAME}");
    let config_map = match client.get(&path).await {
        Err(error) if error.code() == Some(404) => return Ok(None),
        response => response.with_context(|| format!("asking {}", client.current_address()))?,
    };
    let ledger_json = config_map["data"]["month"].as_str().unwrap_or_default();
    let ledger: Ledger = serde_json::from_str(ledger_json).with_context(|| {
        format!("the ConfigMap {LEDGER_NAMESPACE}/{LEDGER_NAME} was changed by somebody")
    })?;
    Ok(Some(ledger))
}

/// Gets the ledger, and prints it.
pub(crate) async fn show(client: &Client, output: OutputFormat) -> anyhow::Result<()> {
    let ledger = ledger(client).await?;
    let saved = match crate::saved_settings::read(client).await {
        Err(error) if error.code() == Some(403) && ledger.is_none() => None,
        Err(error) if error.code() == Some(403) => {
            print_stderr(format_args!(
                "warning: this shows only the machines: {error}"
            ));
            None
        }
        saved => saved.context("reading the cluster's prices")?,
    };
    let bill = Bill::of(
        ledger,
        saved.unwrap_or_default(),
        SystemClock::new().wall_time(),
    )?;
    crate::output::print(match output {
        OutputFormat::Json => serde_json::to_string_pretty(&bill)? + "\n",
        OutputFormat::Table => bill.render(),
    });
    Ok(())
}

fn render(ledger: &Ledger) -> String {
    let mut size_table = table(&["SIZE", "RUNNING", "HOURS", "PRICE/H", "COST"]);
    for (size, costs) in &ledger.sizes {
        let price = if costs.price > 0.0 {
            format!("{}", costs.price)
        } else {
            "not known".to_owned()
        };
        size_table.add_row([
            size.as_str(),
            &costs.running.to_string(),
            &format!("{:.1}", costs.hours),
            &price,
            &format!("{:.2}", costs.cost),
        ]);
    }
    let hourly_cost = hourly_cost(ledger);
    let budget = ledger.budget.map(|budget| format!(" of {budget}"));
    let last_month = ledger.last_month;
    let last_month = last_month.map(|cost| format!("; the month before: {cost:.2}"));
    format!(
        "{}\n\n{} (UTC) until {:.0}: {:.2}{}, and {hourly_cost:.2} an hour now{}\nevictions: {}, which left pods without a machine for {:.0} pod-minutes\n",
        size_table.trim_fmt(),
        ledger.month,
        ledger.until,
        ledger.cost(),
        budget.unwrap_or_default(),
        last_month.unwrap_or_default(),
        ledger.evictions,
        ledger.interrupted_pod_minutes,
    )
}

#[cfg(test)]
mod tests {
    use kagero_records::ledger::SizeCosts;

    use super::*;

    #[test]
    fn the_output_shows_the_total_cost_of_the_month() {
        let costs = SizeCosts {
            running: 3,
            hours: 1_500.0,
            cost: 3_300.0,
            price: 2.2,
        };
        let ledger = Ledger {
            month: "2026-12".into(),
            until: "2026-12-21T20:00:00Z".parse().unwrap(),
            sizes: [("Standard_D2as_v5".to_owned(), costs)].into(),
            budget: Some(5_000.0),
            evictions: 21,
            interrupted_pod_minutes: 7.4,
            ..Ledger::default()
        };
        let text = render(&ledger);
        let expected = "2026-12 (UTC) until 2026-12-21T20:00:00Z: 3300.00 of 5000, and 6.60 an hour now\n\
            evictions: 21, which left pods without a machine for 7 pod-minutes\n";
        assert!(text.ends_with(expected), "{text}");
        let row = text.lines().nth(1).unwrap();
        let row: Vec<_> = row.split_whitespace().collect();
        assert_eq!(row, ["Standard_D2as_v5", "3", "1500.0", "2.2", "3300.00"]);

        let bill = |saved: &[(&str, &str)]| {
            let saved = saved.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
            Bill::new(ledger.clone(), saved.collect()).unwrap()
        };
        assert_eq!(bill(&[]).render(), text);
        // 500 of December's 744 hours have passed.
        let whole = bill(&[
            ("fixed-costs", "addresses=0,disks=744"),
            ("price-source", "a list, 2026-05-01"),
        ]);
        let expected = "in all: 3800.00 so far, and 5562.00 for a whole month as it runs now\nprices: a list, 2026-05-01\n";
        assert!(whole.render().ends_with(expected), "{}", whole.render());
        let json = serde_json::to_value(&whole).unwrap();
        assert_eq!(
            json["fixed"]["addresses"],
            serde_json::json!({"monthly": 0.0, "cost": 0.0})
        );
        assert_eq!(json["evictions"], 21);
    }

    #[test]
    fn without_a_cloud_the_fixed_costs_are_the_whole_bill() {
        let bill = |saved: &[(&str, &str)]| {
            let saved = saved.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
            Bill::of(
                None,
                saved.collect(),
                "2026-11-16T00:00:00Z".parse().unwrap(),
            )
        };
        let fixed = ("fixed-costs", "servers=15");
        let text = bill(&[fixed]).unwrap().render();
        assert!(text.trim_start().starts_with("ITEM"), "{text}");
        assert!(
            text.contains("in all: 7.50 so far, and 15.00 for"),
            "{text}"
        );
        assert!(bill(&[]).is_err() && bill(&[fixed, ("machines", "spot=3")]).is_err());
    }
}
