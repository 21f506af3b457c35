//! Controllers and their work queue.

pub use kagero_control::{
    Addresses, Adopters, ApiService, Autoscalers, Bootstrap, Controller, CronJobs, CustomResources,
    DEPENDENTS_MAX, DaemonSets, Deployments, DisruptionBudgets, EndpointSlices, EndpointsMirror,
    EventFilter, EventSource, EventTtl, Extensions, FlowSchemas, GarbageCollector, Ingresses, Jobs,
    LeftoverEndpoints, Level, LoadBalancers, NamespaceDeletion, NodeLifecycle, OUTCOME_WRITES_MAX,
    Outcome, OwnerState, PodCleanup, ReconcileError, ReplicaSets, ReplicationControllers,
    ResourceQuotas, RevokedNodes, Roles, RootCa, StatefulSets, WholeEndpoints, WorkQueue, Write,
    controllers, event, metric_queries, named, owner_state, pod_events,
};

/// `Fleet` decides which of the cloud's machines should run.
pub mod machines {
    pub use kagero_control::machines::{
        Fleet, FleetSnapshot, LEDGER_NAME, LEDGER_NAMESPACE, Ledger, Machine, MachineOptions,
        Order, Orders, PendingPods, PoolSize, Power, SizeCosts, StartAnswer, delete_node,
        machine_id, unready_nodes,
    };
}

/// `ReplicaSets` keeps the desired number of pods of one template.
pub mod replica_set {
    pub use kagero_control::replica_set::{
        ReplicaSets, ReplicationControllers, WRITER, failure_condition_patch,
    };
}

/// Storage that outlives its pods: binds PersistentVolumeClaims ("claims") to PersistentVolumes ("volumes"),
/// and reclaims a volume after its claim is deleted.
pub mod volumes {
    pub use kagero_control::volumes::{EphemeralVolumes, VolumeClaims, Volumes};

    /// Folders that no PersistentVolume names.
    pub mod found {
        pub use kagero_control::volumes::found::{
            Attachment, FoundFolder, NAME_PREFIX, claim_generation, is_first_folder,
            parse_folder_name, volume_generation,
        };
    }

    /// The StorageClass `local-path`.
    pub mod local_path {
        pub use kagero_control::volumes::local_path::{
            CLASS, FolderAction, create_annotated_volume_request, create_volume_request,
            delete_volume_request, deselect_node_request, enforced_size, folder_action,
            folder_name, mark_in_snapshot_request, mark_saved_request, may_recreate_local_folder,
            owner_object_name, parse_owner_object_name, pending_move_id, remove_choice_request,
            remove_finalizer_request, saved_object_name, saved_volumes_folder,
            set_generation_request, should_provision, size_limit_for_claim, volume_name,
        };
    }
}

#[doc(hidden)]
pub mod world {
    pub use kagero_control::world::{Reconcile, World, all_keys_of, key, template};
}
