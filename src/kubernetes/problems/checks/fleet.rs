//! The cloud's machines, and the budget.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use kagero_records::ledger::{LEDGER_NAME, LEDGER_NAMESPACE, Ledger};
use kagero_records::machines::Power;
use kagero_records::problems::{Object, Reason};
use kagero_resource::cache::nodes::is_ready;

use crate::evidence::recent_report;
use crate::facts::Facts;
use crate::finding::{Finding, Findings, minutes};
use crate::words::count;

const BUDGET_LOW_SHARE: f64 = 0.9;

pub(super) fn machine_id(node: &Node) -> Option<&str> {
    Some(&node.status.as_ref()?.node_info.as_ref()?.machine_id)
}

/// The machines that the cluster starts when it needs them, by their ids. While they are off, their pool is judged.
pub(super) fn pooled_machines(facts: &Facts) -> BTreeMap<&str, Power> {
    let fleet = &facts.fleet;
    let machines = fleet.machines.iter().flatten();
    machines
        .filter(|machine| fleet.options.pools.contains_key(&machine.pool))
        .map(|machine| (machine.id.as_str(), machine.power))
        .collect()
}

pub(super) fn check(findings: &mut Findings<'_>) {
    let facts = findings.facts;
    if facts.fleet.options.pools.is_empty() {
        return;
    }
    let budget = budget(facts);
    let is_spent = budget
        .as_ref()
        .is_some_and(|it| it.reason == Reason::BudgetSpent);
    let because = budget.as_ref().filter(|_| is_spent).map(Finding::id);
    let pools = pools(facts).map(|finding| finding.because(because));
    // The Event is repeated each hour while the cloud refuses.
    let refused_stop = recent_report(facts, &ledger(), &["MachineNotStopped"], minutes(65));
    let refused_stop = refused_stop.map(|event| {
        about(
            Reason::MachineNotStopped,
            "A machine cannot be stopped".to_owned(),
        )
        .cause(event.message)
        .remedy("stop it at the cloud, and check the machines' rights with `kagero doctor`")
    });
    for finding in [budget, pools, refused_stop].into_iter().flatten() {
        findings.add(None, finding);
    }
}

fn about(reason: Reason, summary: String) -> Finding {
    Finding::new(Object::cluster(), reason, summary)
}

/// The object of the Events about machines.
fn ledger() -> Object {
    Object::new("ConfigMap", LEDGER_NAMESPACE, LEDGER_NAME)
}

fn budget(facts: &Facts) -> Option<Finding> {
    let budget = facts.fleet.options.budget?;
    let spent = Ledger::cost_this_month(&facts.view, facts.now);
    let finding = if spent >= budget {
        about(
            Reason::BudgetSpent,
            "The month's budget is spent".to_owned(),
        )
        .critical()
    } else if spent >= budget * BUDGET_LOW_SHARE {
        about(
            Reason::BudgetLow,
            "The month's budget is nearly spent".to_owned(),
        )
    } else {
        return None;
    };
    let cause =
        format!("the machines have cost {spent:.2} of {budget}, and none is started beyond that");
    Some(
        finding
            .cause(cause)
            .remedy("raise `machine-budget`; `kagero status --cost` shows the costs"),
    )
}

fn pools(facts: &Facts) -> Option<Finding> {
    let fleet = &facts.fleet;
    let (None, Some(machines)) = (&fleet.failure, &fleet.machines) else {
        let finding = about(
            Reason::CloudFailing,
            "The cloud does not list the machines".to_owned(),
        )
        .cause(
            fleet
                .failure
                .as_deref()
                .unwrap_or("it has not answered this leader yet"),
        )
        .remedy("run `kagero doctor` on the leader. Until then no evicted machine is started")
        .patience(minutes(10));
        return Some(finding);
    };
    let nodes = facts
        .cache
        .list::<Node>()
        .filter(|(_, node)| is_ready(node));
    let ready: BTreeSet<&str> = nodes.filter_map(|(_, node)| machine_id(node)).collect();
    let (pool, wanted, there) = fleet.options.pools.iter().find_map(|(pool, size)| {
        let of_pool = machines
            .iter()
            .filter(|it| it.pool == *pool && it.power == Power::On);
        let there = of_pool.filter(|it| ready.contains(it.id.as_str())).count();
        (there < size.min).then_some((pool, size.min, there))
    })?;
    let reasons = [
        "NoCapacity",
        "MachineNotStarted",
        "MachineNotJoined",
        "PoolWaits",
    ];
    let event = recent_report(facts, &ledger(), &reasons, minutes(65));
    let summary = format!("Pool {pool} has {there} of {}", count(wanted, "machine"));
    let finding = about(Reason::PoolShort, summary)
        .cause(event.map_or(
            "its machines were stopped, and are not back".to_owned(),
            |it| it.message,
        ))
        .remedy(
            "wait until the cloud has room, or add machines of another size or zone to the pool",
        )
        .patience(minutes(60));
    Some(finding)
}
