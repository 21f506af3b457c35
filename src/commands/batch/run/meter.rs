//! [`Meter`]: what the cluster's machines have cost since the command began. It counts all of them, because one that
//! boots or idles for the run costs as much as one that works.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Context, ensure};
use kagero_client::client::{Client, ClientError};
use kagero_client::cost;
use kagero_records::ledger::Ledger;
use tokio::time::{Instant, sleep};

use super::Run;

/// The leader writes the ledger whenever the number of machines has changed.
const READ_INTERVAL: Duration = Duration::from_secs(5);

pub struct Meter {
    limit: Option<f64>,
    /// The time of the last reading, the cost until then, and the cost of an hour since, once prices are known.
    reading: Cell<(Instant, f64, Option<f64>)>,
    /// Why the ledger has not been read yet.
    pub failure: RefCell<Option<String>>,
}

impl Meter {
    /// `None` if the cluster shows this user no prices, and they are not needed.
    pub async fn start(client: &Client, limit: Option<f64>) -> anyhow::Result<Option<Self>> {
        Self::new(cost::ledger(client).await, limit)
    }

    fn new(
        ledger: anyhow::Result<Option<Ledger>>,
        limit: Option<f64>,
    ) -> anyhow::Result<Option<Self>> {
        let meter = Self {
            limit,
            reading: Cell::new((Instant::now(), 0.0, None)),
            failure: RefCell::default(),
        };
        match ledger.map(|ledger| ledger.filter(is_priced)) {
            Ok(None) if limit.is_none() => return Ok(None),
            Err(error) if limit.is_none() => {
                if error.downcast_ref().and_then(ClientError::code) == Some(403) {
                    return Ok(None);
                }
                meter.failure.replace(Some(format!("{error:#}")));
            }
            ledger => {
                let remedy =
                    "the cluster has none: set `machines` and `machine-prices` on its nodes";
                let ledger = ledger.and_then(|ledger| ledger.context(remedy));
                meter.read(&ledger.context("--max-cost needs the machines' prices")?)?;
            }
        }
        Ok(Some(meter))
    }

    pub fn cost(&self) -> Option<f64> {
        let (read_at, cost, hourly) = self.reading.get();
        Some(cost + hourly? * read_at.elapsed().as_secs_f64() / 3_600.0)
    }

    pub fn is_spent(&self) -> bool {
        self.limit.is_some_and(|limit| self.cost() >= Some(limit))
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
        self.reading.set(match self.cost() {
            Some(cost) => (Instant::now(), cost, Some(hourly)),
            // The first known rate also counts for the time before.
            None => (
                self.reading.get().0,
                0.0,
                is_priced(ledger).then_some(hourly),
            ),
        });
        Ok(())
    }
}

fn is_priced(ledger: &Ledger) -> bool {
    ledger.sizes.values().any(|size| size.price > 0.0)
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
            Ok(_) => drop(meter.failure.take()),
            Err(error) => drop(
                run.trouble
                    .replace(format!("reading the prices: {error:#}")),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn the_cost_appears_after_a_failed_first_read() {
        let meter = Meter::new(Err(anyhow!("no leader")), None)
            .unwrap()
            .unwrap();
        assert_eq!(meter.failure.borrow().as_deref(), Some("no leader"));
        let (began, mut ledger) = (meter.reading.get().0, Ledger::default());
        meter.read(&ledger).unwrap();
        assert_eq!(meter.cost(), None);
        let size = ledger.sizes.entry("small".to_owned()).or_default();
        (size.running, size.price) = (2, 1.5);
        meter.read(&ledger).unwrap();
        assert_eq!(meter.reading.get(), (began, 0.0, Some(3.0)));
        assert!(meter.cost().is_some());
    }

    #[test]
    fn only_a_limit_needs_prices_at_the_start() {
        assert!(Meter::new(Ok(None), None).unwrap().is_none());
        assert!(Meter::new(Ok(None), Some(1.0)).is_err());
        assert!(Meter::new(Err(anyhow!("no leader")), Some(1.0)).is_err());
    }
}
