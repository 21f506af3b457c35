//! [`RunningJobs`]: decides whether a waiting computation gets an extra thread.
//!
//! Nothing can interrupt a computation, so two long ones can occupy a whole pool for seconds. A job that waits behind
//! them gets an extra thread, which ends with the job. One owner cannot take all extra threads, and
//! neither can one kind of work from many owners.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::queue::JobKind;
use super::quick_jobs::Speed;

/// A job is long once it has run for this time.
pub(super) const LONG_TIME_MIN: Duration = Duration::from_millis(50);
/// The maximum number of extra threads of one pool, without the reserve and the threads for quick jobs.
/// It is low because each running job may need much memory.
const EXTRA_THREADS_MAX: usize = 4;
/// How many threads beyond [`EXTRA_THREADS_MAX`] there may be for small jobs. Each call site gets one, if none of its small
/// jobs has an extra thread yet.
const RESERVE_THREADS_MAX: usize = 2;
/// How many further threads there may be for jobs that have recently been quick. Each owner gets one.
const QUICK_THREADS_MAX: usize = 2;
/// The maximum number of extra threads for the jobs of one owner.
const EXTRA_THREADS_PER_OWNER_MAX: usize = 2;
/// The maximum number of extra threads for the jobs of one [`JobKind`]. One client can have several owners (one for each
/// tier of its connections) and many operations (one for each custom resource), so those limits do not stop it.
const EXTRA_THREADS_PER_KIND_MAX: usize = EXTRA_THREADS_MAX - 1;

/// Whose job this is, and what it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobLabel {
    pub(super) owner: String,
    /// The job's kind, and the hash of its operation.
    pub(super) work: (JobKind, Option<u64>),
    /// Whether the operation is about a custom resource.
    pub(super) is_custom_resource: bool,
    /// How quick the owner's last such jobs were.
    pub(super) speed: Speed,
}

#[derive(Debug)]
struct RunningJob {
    label: JobLabel,
    /// A reading of the monotonic clock.
    started_at: Duration,
    thread: ThreadType,
}

/// The limit that a job's thread counts towards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ThreadType {
    Permanent,
    /// See [`EXTRA_THREADS_MAX`] and [`RESERVE_THREADS_MAX`].
    Extra,
    /// See [`QUICK_THREADS_MAX`].
    Quick,
}

/// The jobs that a pool's threads are running now. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct RunningJobs(Arc<Mutex<Vec<Arc<RunningJob>>>>);

/// A job counts as running until this value is dropped.
pub(super) struct Registration(RunningJobs, Arc<RunningJob>);

impl RunningJobs {
    /// Registers a job that one of the permanent threads begins.
    pub(super) fn register(&self, label: JobLabel, now: Duration) -> Registration {
        let job = RunningJob {
            label,
            started_at: now,
            thread: ThreadType::Permanent,
        };
        self.add(&mut self.jobs(), job)
    }

    /// Registers a job for an extra thread. Returns `None` if the job must stay in the queue.
    pub(super) fn register_extra(&self, label: &JobLabel, now: Duration) -> Option<Registration> {
        let mut jobs = self.jobs();
        let has_long_job = jobs.iter().any(|job| job.started_at + LONG_TIME_MIN <= now);
        // If the same owner already runs the same work, the job only waits for its own kind.
        let is_same = |other: &JobLabel| other.owner == label.owner && other.work == label.work;
        if !has_long_job || jobs.iter().any(|job| is_same(&job.label)) {
            return None;
        }
        let thread = if has_quick_thread(&jobs, label) {
            ThreadType::Quick
        } else if has_extra_thread(&jobs, label) {
            ThreadType::Extra
        } else {
            return None;
        };
        let job = RunningJob {
            label: label.clone(),
            started_at: now,
            thread,
        };
        Some(self.add(&mut jobs, job))
    }

    fn add(&self, jobs: &mut Vec<Arc<RunningJob>>, job: RunningJob) -> Registration {
        let job = Arc::new(job);
        jobs.push(job.clone());
        Registration(self.clone(), job)
    }

    fn jobs(&self) -> MutexGuard<'_, Vec<Arc<RunningJob>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the limits for [`ThreadType::Quick`] allow this job beside the running `jobs`.
fn has_quick_thread(jobs: &[Arc<RunningJob>], label: &JobLabel) -> bool {
    let quick = || jobs.iter().filter(|job| job.thread == ThreadType::Quick);
    label.speed.is_quick()
        && quick().all(|job| job.label.owner != label.owner)
        && quick().count() < QUICK_THREADS_MAX
}

/// Whether the limits for [`ThreadType::Extra`] allow this job beside the running `jobs`.
fn has_extra_thread(jobs: &[Arc<RunningJob>], label: &JobLabel) -> bool {
    let extras = || jobs.iter().filter(|job| job.thread == ThreadType::Extra);
    let kind = label.work.0;
    let extras_of_owner = extras().filter(|job| job.label.owner == label.owner);
    let extras_of_kind = extras().filter(|job| job.label.work.0 == kind);
    let small_call_site = kind.call_site_if_small();
    let may_use_reserve = small_call_site.is_some()
        && extras().all(|job| job.label.work.0.call_site_if_small() != small_call_site);
    let threads_max = EXTRA_THREADS_MAX + usize::from(may_use_reserve) * RESERVE_THREADS_MAX;
    extras().all(|job| job.label.work != label.work)
        && extras_of_owner.count() < EXTRA_THREADS_PER_OWNER_MAX
        && extras_of_kind.count() < EXTRA_THREADS_PER_KIND_MAX
        && extras().count() < threads_max
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Self(running, ended) = self;
        running.jobs().retain(|job| !Arc::ptr_eq(job, ended));
    }
}

#[cfg(test)]
mod tests {
    use std::any::TypeId;

    use super::*;

    fn label(owner: &str, operation: u64) -> JobLabel {
        JobLabel {
            owner: owner.to_owned(),
            work: (JobKind::new(TypeId::of::<()>(), 0), Some(operation)),
            is_custom_resource: false,
            speed: Speed::default(),
        }
    }

    #[test]
    fn there_are_extra_threads_only_while_a_long_job_runs() {
        let running = RunningJobs::default();
        let is_allowed = |now| running.register_extra(&label("b", 1), now).is_some();
        let long_job = running.register(label("a", 0), Duration::ZERO);
        assert!(!is_allowed(LONG_TIME_MIN / 2));
        assert!(is_allowed(LONG_TIME_MIN));
        drop(long_job);
        assert!(!is_allowed(LONG_TIME_MIN));
    }

    #[test]
    fn no_owner_and_no_operation_gets_all_extra_threads() {
        let running = RunningJobs::default();
        let mut registrations = vec![running.register(label("a", 0), Duration::ZERO)];
        for (owner, operation, is_allowed) in [
            ("a", 0, false),
            ("a", 1, true),
            ("a", 2, true),
            ("a", 3, false),
            ("b", 0, true),
            ("c", 0, false),
        ] {
            let extra = running.register_extra(&label(owner, operation), LONG_TIME_MIN);
            assert_eq!(extra.is_some(), is_allowed, "{owner} {operation}");
            registrations.extend(extra);
        }
    }

    /// Regression test: writes of many custom resources took all extra threads, so no YAML could be decoded.
    #[test]
    fn one_kind_of_job_leaves_an_extra_thread_for_the_others() {
        let running = RunningJobs::default();
        let mut registrations = vec![running.register(label("a", 0), Duration::ZERO)];
        for (owner, operation, bytes, is_allowed) in [
            ("b", 1, 1, true),
            ("c", 2, 1, true),
            ("d", 3, 1, true),
            ("e", 4, 1, false),
            ("e", 4, 100, true),
            ("f", 5, 10_000, false),
        ] {
            let mut label = label(owner, operation);
            label.work.0 = JobKind::new(TypeId::of::<()>(), bytes);
            let extra = running.register_extra(&label, LONG_TIME_MIN);
            assert_eq!(extra.is_some(), is_allowed, "{owner} {bytes}");
            registrations.extend(extra);
        }
    }

    /// Regression test: slow writes of two sizes took all extra threads.
    #[test]
    fn small_jobs_of_other_call_sites_get_the_reserve() {
        let running = RunningJobs::default();
        let mut registrations = vec![running.register(label("a", 0), Duration::ZERO)];
        let (write, yaml) = (TypeId::of::<u8>(), TypeId::of::<u16>());
        let jobs = [
            (write, 1, true),
            (write, 1, true),
            (write, 1, true),
            (yaml, 1_000_000, true),
            (write, 100, false),
            (yaml, 1_000_000, false),
            (yaml, 100_000, true),
            (TypeId::of::<u32>(), 1, true),
            (TypeId::of::<u64>(), 1, false),
        ];
        for ((call_site, bytes, is_allowed), number) in jobs.into_iter().zip(1..) {
            let mut label = label(&number.to_string(), number);
            label.work.0 = JobKind::new(call_site, bytes);
            let extra = running.register_extra(&label, LONG_TIME_MIN);
            assert_eq!(extra.is_some(), is_allowed, "job {number}");
            registrations.extend(extra);
        }
    }

    #[test]
    fn jobs_that_were_quick_get_threads_when_all_others_are_taken() {
        let running = RunningJobs::default();
        let mut registrations = vec![running.register(label("a", 0), Duration::ZERO)];
        let jobs = [
            ("a", false, true),
            ("a", false, true),
            ("b", false, true),
            ("a", true, true),
            ("a", true, false),
            ("b", true, true),
            ("c", true, false),
        ];
        for ((owner, was_quick, is_allowed), operation) in jobs.into_iter().zip(1..) {
            let mut label = label(owner, operation);
            if was_quick {
                label.speed = Speed::of(Duration::ZERO);
            }
            let extra = running.register_extra(&label, LONG_TIME_MIN);
            assert_eq!(extra.is_some(), is_allowed, "job {operation}");
            registrations.extend(extra);
        }
    }
}
