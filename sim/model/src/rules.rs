//! The questions that the model asks the product. Each is asked once, because the product's types are slow to build.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::bounds::{Bounds, Setting};
use crate::log::{Config, End, Id, MACHINES_MAX, Processes};
use crate::machine::{Grant, Record};
use crate::nodes::Nodes;

/// What a process says when it is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Answer {
    pub id: Id,
    pub is_founding: bool,
    pub summary: Option<Summary>,
    pub memory: Option<Kept>,
}

/// Its part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Summary {
    pub epoch: u8,
    pub promised: Option<u8>,
    pub end: End,
    pub config: Config,
}

/// What its machine has kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kept {
    /// The end of its state, and whether that has all that was acknowledged.
    pub copy: Option<(End, bool)>,
    pub record: Option<Record>,
    pub backing: Option<Grant>,
}

/// By machine; `None` for a silent one.
pub type Answers = [Option<Answer>; MACHINES_MAX];

/// An epoch that may begin, once all have agreed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    pub coordinator: Id,
    pub grant: Grant,
    /// Where the winner's log must end.
    pub end: End,
    pub backers: Processes,
    /// Those who must promise. A restore has none.
    pub survivors: Processes,
    pub is_lossless: bool,
    /// Whether no change is lost if the founder's disk has synced them.
    pub is_intact: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Begin(Plan),
    /// These processes stop cleanly, and start again.
    StepAside(Processes),
}

/// What a configuration asks of a voter's disk.
#[derive(Clone, Copy)]
pub struct Duties {
    pub is_synced: bool,
    pub has_other_voters: bool,
    pub is_changing: bool,
}

/// The deciding functions of the product, or of its mutants.
#[derive(Clone, Copy)]
pub struct Product {
    pub decide: fn(&Nodes, &Answers) -> Option<Decision>,
    pub duties: fn(&Nodes, Setting, Config, Config) -> Duties,
    pub may_back: fn(&Nodes, Option<Grant>, Option<Grant>) -> bool,
    pub may_promise: fn(u8, Option<Grant>, Grant) -> bool,
}

/// A [`Product`] with the nodes' marks and a setting of `--sync-writes`.
pub struct Rules {
    pub setting: Setting,
    pub product: Product,
    pub nodes: Nodes,
    decisions: Memo<Answers, Option<Decision>>,
    duties: Memo<(Config, Config), Duties>,
    backings: Memo<[Option<Grant>; 2], bool>,
}

impl Rules {
    pub fn new(product: Product, bounds: &Bounds) -> Self {
        Self {
            setting: bounds.setting,
            nodes: Nodes::new(bounds),
            product,
            decisions: Memo::default(),
            duties: Memo::default(),
            backings: Memo::default(),
        }
    }

    /// Within an epoch, the product only compares the ends of logs. So it gets their ranks, which makes many questions the same.
    pub fn decide(&self, mut answers: Answers) -> Option<Decision> {
        let mut ends = vec![End::default()];
        for_each_end(&mut answers, &mut |end| {
            if let Err(place) = ends.binary_search(end) {
                ends.insert(place, *end);
            }
        });
        for_each_end(&mut answers, &mut |end| {
            (end.term, end.index) = (0, ends.partition_point(|it| it < end) as u8);
        });
        let mut decision = once(&self.decisions, answers, || {
            (self.product.decide)(&self.nodes, &answers)
        });
        if let Some(Decision::Begin(plan)) = &mut decision {
            plan.end = ends[usize::from(plan.end.index)];
        }
        decision
    }

    /// Of two processes with one address, a node reaches only one.
    pub fn can_all_answer(&self, ids: Processes) -> bool {
        let address = |id| &self.nodes.contact(id).address;
        let is_alone = |id| ids.iter().all(|it| it == id || address(it) != address(id));
        ids.iter().all(is_alone)
    }

    pub fn duties(&self, config: Config, recorded: Config) -> Duties {
        once(&self.duties, (config, recorded), || {
            (self.product.duties)(&self.nodes, self.setting, config, recorded)
        })
    }

    pub fn may_back(&self, given: Option<Grant>, seen: Option<Grant>) -> bool {
        once(&self.backings, [given, seen], || {
            (self.product.may_back)(&self.nodes, given, seen)
        })
    }
}

fn for_each_end(answers: &mut Answers, visit: &mut dyn FnMut(&mut End)) {
    for answer in answers.iter_mut().flatten() {
        if let Some(summary) = &mut answer.summary {
            visit(&mut summary.end);
        }
        if let Some(Kept { copy, record, .. }) = &mut answer.memory {
            if let Some((end, _)) = copy {
                visit(end);
            }
            if let Some((end, _)) = record {
                visit(end);
            }
        }
    }
}

type Memo<K, V> = Mutex<BTreeMap<K, V>>;

fn once<K: Ord, V: Copy>(memo: &Memo<K, V>, key: K, compute: impl FnOnce() -> V) -> V {
    let mut memo = memo.lock().expect("a panic ends the check");
    *memo.entry(key).or_insert_with(compute)
}
