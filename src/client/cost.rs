//! `kagero status --cost`: what the cloud's machines have cost this month.
//!
//! The leader records the costs per machine size (instance type) in a [`Ledger`], which is stored in a ConfigMap. This
//! command only prints the ledger.

use anyhow::Context;
use kagero_records::ledger::{LEDGER_NAME, LEDGER_NAMESPACE, Ledger};

use super::client::Client;
use super::output::{OutputFormat, table};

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
    let ledger = ledger(client).await?.context(
        "no costs are known yet: they need a cloud that Kagero knows, the setting `machines` on all nodes, and a minute with a leader",
    )?;
    crate::output::print(match output {
        OutputFormat::Json => serde_json::to_string_pretty(&ledger)? + "\n",
        OutputFormat::Table => render(&ledger),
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
    let all_costs = ledger.sizes.values();
    let hourly_cost: f64 = all_costs
        .map(|costs| costs.running as f64 * costs.price)
        .sum();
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
    }
}
