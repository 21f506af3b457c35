//! The methods of [`World`] that measure outages, recoveries and lost writes.

use std::time::Duration;

use kagero_raft::PeerId;

use super::World;
use crate::measure::figures::{Figure, Figures};
use crate::measure::meter::{Meter, ProcessState};

impl World {
    /// Tells the [`Meter`], which measures outages, that the node's old process died or a new one started, or both.
    pub(super) fn record_process_change(&self, node: &str, started_id: Option<PeerId>) {
        let now = self.elapsed();
        let ended_id = self.incarnations().get(node).copied();
        if let Some(id) = ended_id {
            self.with_meter(|meter, states| meter.on_death(now, id, states));
        }
        if let Some(id) = started_id {
            self.inner.meter.borrow_mut().on_start(now, id);
        }
    }

    /// Checks after each step whether an outage that is being measured is over.
    pub(crate) fn measure_outage(&self) {
        if !self.inner.meter.borrow().is_measuring() {
            return;
        }
        let alive = self.incarnations().into_values().collect();
        let (now, voters) = (self.elapsed(), self.plan().voters);
        self.with_meter(|meter, states| meter.observe(now, states, &alive, voters));
    }

    fn with_meter(&self, f: impl FnOnce(&mut Meter, &[ProcessState<'_>])) {
        let processes = self.inner.processes.borrow();
        let views: Vec<_> = processes
            .values()
            .map(|process| process.cluster_view.borrow())
            .collect();
        let views = views.iter().filter_map(|view| view.as_ref());
        let states: Vec<ProcessState<'_>> = views
            .map(|state| (&state.soft_state, state.view.revision()))
            .collect();
        f(&mut self.inner.meter.borrow_mut(), &states);
    }

    /// Records that a client's write was acknowledged.
    pub(crate) fn measure_write(&self, revision: u64) {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        self.inner.quiet_period.borrow_mut().on_served(now);
        self.inner.meter.borrow_mut().on_acknowledged(now, revision);
        if self.plan().has_disks {
            self.stops().on_acknowledged(now, revision);
        }
    }

    /// Whether an outage is being measured.
    pub(crate) fn has_outage(&self) -> bool {
        self.inner.meter.borrow().has_outage()
    }

    /// Records that a majority or all of the nodes are lost now. Data loss is measured back from this moment.
    pub fn record_disaster(&self) {
        self.inner.meter.borrow_mut().on_disaster(self.elapsed());
    }

    /// Starts to measure a recovery. Call it when all preconditions are met, including the operator's command. The
    /// measurement ends with the first write that the recovered cluster acknowledges.
    pub fn start_measuring_recovery(&self) {
        let now = self.elapsed();
        self.inner.quiet_period.borrow_mut().mark_able_to_serve(now);
        self.with_meter(|meter, states| meter.on_recovery(now, states));
    }

    /// Records that the cluster is able to serve from now on, e.g. because the object store has stopped failing.
    pub fn record_able_to_serve(&self) {
        self.inner
            .quiet_period
            .borrow_mut()
            .mark_able_to_serve(self.elapsed());
    }

    /// Reports the acknowledged writes that are missing at the end.
    pub(crate) fn record_lost_writes(&self, lost: &[u64]) {
        self.inner.meter.borrow_mut().on_lost_writes(lost);
    }

    /// Records a duration that the scenario measured. `figure` says what was measured.
    pub fn record_figure(&self, figure: Figure, took: Duration) {
        self.inner.meter.borrow_mut().add(figure, took);
    }

    /// All measurements of this run.
    pub(crate) fn figures(&self) -> Figures {
        self.inner.meter.borrow().figures().clone()
    }
}
