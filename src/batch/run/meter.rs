//! [`Meter`]: what the cluster's machines have cost since the command began. It counts all of them, because one that
//! boots or idles for the run costs as much as one that works.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, ensure};
use kagero_client::client::Client;
use kagero_client::cost;
use kagero_control::machines::Ledger;
use tokio::time::{Instant, sleep};

use super::Run;

/// The leader writes the ledger whenever the number of machines has changed.
const READ_INTERVAL: Duration = Duration::from_secs(5);

pub struct Meter {
    limit: Option<f64>,
    /// The time of the last reading, the cost until then, and the cost of an hour since.
    reading: Cell<(Instant, f64, f64)>,
}

impl Meter {
    /// `None` if the prices are unknown, and not needed.
    pub async fn start(client: &Client, limit: Option<f64>) -> anyhow::Result<Option<Self>> {
        let ledger = cost::ledger(client).await.and_then(|ledger| {
            let is_priced = |ledger: &Ledger| ledger.sizes.values().any(|size| size.price > 0.0);
            ledger
                .filter(is_priced)
                .context("the cluster has none: set `machines` and `machine-prices` on its nodes")
        });
        if limit.is_none() && ledger.is_err() {
            return Ok(None);
        }
        let meter = Self {
            limit,
            reading: Cell::new((Instant::now(), 0.0, 0.0)),
        };
        meter.read(&ledger.context("--max-cost needs the machines' prices")?)?;
        Ok(Some(meter))
    }

    pub fn cost(&self) -> f64 {
        let (read_at, cost, hourly) = self.reading.get();
        cost + hourly * read_at.elapsed().as_secs_f64() / 3_600.0
    }

    pub fn is_spent(&self) -> bool {
        self.limit.is_some_and(|limit| self.cost() >= limit)
    }

    fn read(&self, ledger: &Ledger) -> anyhow::Result<()> {
        let mut hourly = 0.0;
        for (name, size) in ledger.sizes.iter().filter(|(_, size)| size.running > 0) {
            ensure!(
                size.price > 0.0 || self.limit.is_none(),
                "--max-cost needs the price of {name}: add it to `machine-prices`"
            );
            hourly += size.running as f64 * size.price;
        }
        self.reading.set((Instant::now(), self.cost(), hourly));
        Ok(())
    }
}

/// Keeps the meter's rate current. Returns why that is no longer possible.
pub async fn follow(run: &Run) -> anyhow::Error {
    let Some(meter) = &run.meter else {
        return std::future::pending().await;
    };
    loop {
        sleep(READ_INTERVAL).await;
        match cost::ledger(&run.client)
            .await
            .map(|ledger| ledger.map(|ledger| meter.read(&ledger)))
        {
            Ok(Some(Err(error))) => return error,
            Ok(_) => {}
            Err(error) => drop(
                run.trouble
                    .replace(format!("reading the prices: {error:#}")),
            ),
        }
    }
}
