//! Kubernetes objects: kinds, schema, defaults, validation, patches, selectors, and the planner, which decides
//! what a request writes.

pub use kagero_resource::plan::plan;
pub use kagero_resource::{
    CLIENT_SIGNER, Cache, ConnectionTier, Deletion, ObjectKey, Options, PatchType, Plan,
    PlanInputs, PlannedReply, PodSecurity, Precondition, Reply, ReplyRevision, Request,
    ResourceName, Status, Verb, Writer, scale_of,
};

/// ServiceAccount tokens: builds their claims, and checks that a token is still valid.
pub mod account_token {
    pub use kagero_resource::account_token::{
        ACCOUNT_NAME_ANNOTATION, Claims, ISSUER, LIFETIME_SECONDS_DEFAULT, LIFETIME_SECONDS_MAX,
        LIFETIME_SECONDS_MIN, MOUNTED_TOKEN_SECONDS, PodTokens, TOKEN_SECRET_TYPE, TokenParams,
        common_audiences, token_key,
    };
}

/// The admission rules of a namespace:
pub mod admission {
    pub use kagero_resource::admission::{POD_SECURITY_LABEL, required_level};

    /// ResourceQuotas: computes the resource usage of an object, and finds the quotas that apply to the object.
    pub mod quota {
        pub use kagero_resource::admission::quota::{
            Amounts, Object, format_amount, hard_limits, is_in_scope, kind_counts_toward,
            to_quantity, usage,
        };
    }
}

/// Server-side apply: tracks which field manager owns which fields of an object (`metadata.managedFields`), and
/// merges applied configurations. <https://kubernetes.io/docs/reference/using-api/server-side-apply/>
pub mod apply {
    pub use kagero_resource::apply::{
        BEFORE_FIRST_APPLY, Conflict, FieldSet, Managers, ValueType, Writer, changed_fields,
        find_duplicate_key, last_applied, last_applied_fields, merge,
    };
}

/// `BoundMetadataCache`: reads and caches the UID and the deletion time of the objects that ServiceAccount
/// tokens are bound to: ServiceAccounts, pods and Secrets.
pub mod bound_objects {
    pub use kagero_resource::bound_objects::BoundMetadataCache;
}

/// `Cache`: a typed and indexed copy of the store, like the store of a Kubernetes informer.
pub mod cache {
    pub use kagero_resource::cache::{
        AppliedChanges, Cache, Cached, CachedRevision, Change, CustomDefinition, CustomObject,
        Decode, Filling, ObjectKey, Owner, Partial, PodRelease, PodSummary, SERVICE_NAME_LABEL,
        StoredData, SweepResult, Table, controller_of, decoded_pod_bytes, hide_managed_fields,
        kinds_without_own_table, split_key,
    };

    /// What the state says about addresses that move between machines.
    pub mod addresses {
        pub use kagero_resource::cache::addresses::{
            ADDRESS, ADDRESSES_MAX, Assignment, FORMER_ADDRESS, LEASE_KEY_PREFIX,
            LEASE_NAME_PREFIX, NAMESPACE, OFFER, OFFER_BYTES_MAX, Offer, Purpose, RECORD, Settings,
            Span, asks_for_address, fingerprint, has_range, has_range_in, holder_of, lease_key,
            may_change_range, record_of, settings_key,
        };
    }

    /// Decides which namespaces may use a host name in their Ingresses.
    pub mod ingress_hosts {
        pub use kagero_resource::cache::ingress_hosts::{
            HOST_PLACES, HostOwners, Place, SHARE_HOSTS_WITH, WWW_REDIRECT, claims, is_acme_solver,
            redirected_host, redirected_hosts, rules_of, wildcard_of,
        };
    }

    /// Decides whether Kagero serves an Ingress, and finds the nodes that serve Ingresses.
    pub mod ingresses {
        pub use kagero_resource::cache::ingresses::{
            CLASS, CONTROLLER, SERVES_INGRESS, SERVES_OWN_ADDRESSES, class_of, is_served_by_kagero,
            is_served_in, serves_ingresses, serves_own_addresses, serving_addresses,
            status_addresses,
        };
    }

    /// Helpers for reading a Node: its readiness, its addresses, and its termination notice (the cloud's warning
    /// that the machine will soon be shut down).
    pub mod nodes {
        pub use kagero_resource::cache::nodes::{
            ALL_NODES_PATH, CONTACT, DRAIN_PERIOD_MAX, INCARNATION, NO_RUNTIME, REGISTRAR,
            TERMINATION_NOTICE, TerminationNotice, address_of, addresses_of,
            announced_termination_of, api_address, condition, has_runtime, has_runtime_in,
            is_ready, join_token, outside_addresses, own_ports, takes_visitors,
            termination_notice_of, with_runtime,
        };
    }

    /// Answers questions about a `Pod`: whether it is active, ready or finished, and which resources it requests.
    pub mod pods {
        pub use kagero_resource::cache::pods::{
            AmountKind, EPHEMERAL_STORAGE, METADATA_SERVICE_ANNOTATION, Requests,
            are_readiness_gates_met, condition, ephemeral_containers,
            has_finished_without_containers, is_active, is_bound, is_extended,
            is_pod_level_resource, is_ready, is_terminated, is_terminating, is_unique,
            manages_unique_pods, node_name, other_requests, phase, pod_level_resources, requests,
            totals,
        };
    }

    /// Who has a port at the nodes' addresses: the node itself, a pod, a LoadBalancer Service or the built-in
    /// Ingress.
    pub mod ports {
        pub use kagero_resource::cache::ports::{
            EXCLUDED_LABEL, Holder, INGRESS_PORTS, LISTEN_ON, POOL_LABEL, PORTS_ASSIGNED, Port,
            SOURCE_RANGES, assigned_ports, assignment, holder, host_ports, is_in_pool,
            is_load_balancer, pool, service_ports,
        };
    }

    /// Finds the ConfigMaps, Secrets and PersistentVolumeClaims that a pod uses.
    pub mod reads {
        pub use kagero_resource::cache::reads::{ReadTarget, objects_read_by};
    }

    /// Reads PersistentVolumes and their claims: which claims a pod uses, which volume belongs to a claim, and
    /// where that volume can be used.
    pub mod storage {
        pub use kagero_resource::cache::storage::{
            ATTACH, AWAITS_SNAPSHOT, CLAIM_PROTECTION, ClaimReference, FOLDER_FINALIZER,
            FOLLOW_PODS, FORMER_NODE, FOUND_FOR, GENERATION, IS_DEFAULT_CLASS,
            IS_DEFAULT_CLASS_BETA, LEAVING, LOCAL_PATH, LOGIN_ATTRIBUTE_PREFIX, NFS_DRIVER,
            NODE_LOST_POLICY, PROVISIONED_BY, RECLAIM_POLICY, RECREATE_EMPTY, RECREATED_AT,
            RESTORE, RESTORE_FROM, SAVED, SELECTED_NODE, SIZE_ENFORCED, SIZE_POLICY, SMB_DRIVER,
            START_EMPTY, STORAGE_PROVISIONER, USE_FOLDER, VOLUME_PROTECTION, WAIT, annotation,
            best_available_volume, bound_volume, bytes, claim_reference, claims_of, class_name,
            class_of, default_class, folder_name_of, folder_node, follows_pods, is_usable_on,
            login_secret, matches_term, mismatch, parse_move_id, phase, pods_using_claim,
            refers_to_claim, requested_bytes, selects, volume_name, volume_phase,
            waits_for_first_consumer,
        };
    }

    /// Taints of nodes, and which pods tolerate them.
    pub mod taints {
        pub use kagero_resource::cache::taints::{
            EVICTING, MANAGED_TAINT_KEYS, MEMORY_PRESSURE, NOT_READY, PRESSURE_TAINTS, UNREACHABLE,
            UNSCHEDULABLE, taints, tolerates, tolerations,
        };
    }

    /// Compares pod templates, ignoring the label that distinguishes the ReplicaSets of one Deployment.
    pub mod templates {
        pub use kagero_resource::cache::templates::{
            HASH_LABEL, REVISION_LABEL, are_equivalent, fingerprint,
        };
    }

    /// The current resource usage of pods and nodes, as last reported to the leader.
    pub mod usage {
        pub use kagero_resource::cache::usage::{ClusterUsage, NodeUsage, ResourceUsage};
    }
}

/// The Common Expression Language (CEL), in which users of Kubernetes write validation and admission rules.
/// <https://cel.dev>
pub mod cel {
    pub use kagero_resource::cel::{
        AuthzValue, CompileError, Patterns, Program, Text, Typed, Val, authorizer, from_json,
    };
}

/// `Corefile`: own names and stub domains from the ConfigMap `kube-system/coredns-custom`, in the language of
/// CoreDNS.
pub mod corefile {
    pub use kagero_resource::corefile::{Corefile, Host, STORE_KEY, Verdict};
}

/// `Schedule`: parses Kubernetes' cron expressions (the syntax of Go's `robfig/cron`), and computes their due
/// times.
pub mod cron {
    pub use kagero_resource::cron::{Fields, Schedule, ScheduleError, time_zone};
}

/// Custom resources: kinds that a CustomResourceDefinition (CRD) adds while the cluster runs.
pub mod custom {
    pub use kagero_resource::custom::{
        DEFINITIONS, Definition, Names, Resource, SCHEMAS_BYTES_MAX, Version, all,
        definitions_in_group, definitions_version, find, load_definition, work_bytes,
    };

    /// `Schema`: the structural schema of a custom resource.
    pub mod structure {
        pub use kagero_resource::custom::structure::Schema;
    }
}

/// Kubernetes' defaults for Deployments, ReplicaSets, ReplicationControllers, DaemonSets, StatefulSets and
/// Secrets.
pub mod defaults {

    /// Kubernetes' defaults for pods and pod templates.
    pub mod pod {
        pub use kagero_resource::defaults::pod::pull_policy;
    }
}

/// API discovery: lists the resources that the server offers.
pub mod discovery {
    pub use kagero_resource::discovery::{
        KUBERNETES_MINOR, aggregated, api_group, api_group_list, api_resource_list, api_versions,
        git_version,
    };

    /// `Extension`: an API group and version that an APIService delegates to another API server.
    pub mod extensions {
        pub use kagero_resource::discovery::extensions::{
            DEFAULT_PORT, Extension, aggregated, aggregated_resources, group_entries, is_built_in,
            merge,
        };
    }

    /// The discovery documents of `metrics.k8s.io`.
    pub mod metrics_api {
        pub use kagero_resource::discovery::metrics_api::{API_VERSION, GROUP, VERSION};
    }

    /// OpenAPI v3 documents, one for each API group and version.
    pub mod openapi {
        pub use kagero_resource::discovery::openapi::{Served, document, index};

        /// The OpenAPI documents of custom resources.
        pub mod custom {
            pub use kagero_resource::discovery::openapi::custom::{
                described_document, document, index_entries,
            };
        }

        /// The OpenAPI v2 document, which describes all kinds at once.
        pub mod v2 {
            pub use kagero_resource::discovery::openapi::v2::{
                HASH_BYTES, document_with_hash_prefix,
            };
        }
    }
}

/// The calls that a write makes to external servers: admission webhooks and conversion webhooks.
pub mod external_calls {
    pub use kagero_resource::external_calls::{Address, Answer, Answers, Question, Server};
}

/// API Priority and Fairness (FlowSchemas and PriorityLevelConfigurations): decides which requests an
/// overloaded node serves first. <https://kubernetes.io/docs/concepts/cluster-administration/flow-control/>
pub mod flow {
    pub use kagero_resource::flow::{
        GROUP, Objects, Refusal, Schema, Schemas, Seats, Ticket, stored_objects,
    };
}

/// FNV-1a (<http://www.isthe.com/chongo/tech/comp/fnv/>).
pub mod fnv {
    pub use kagero_resource::fnv::{INITIAL_STATE, hash};
}

/// Parses image references, in the format that registries, Docker and the kubelet share
/// (<https://github.com/distribution/reference>): `[registry[:port]/]path[:tag][@digest]`.
pub mod image {
    pub use kagero_resource::image::{
        PATH_BYTES_MAX, Reference, ReferenceError, TAG_BYTES_MAX, parse,
    };
}

/// `Indexes`: a set of completion indexes of an Indexed Job, and the text format that the Job's status uses for
/// such a set: `1,3-5,7`.
pub mod indexes {
    pub use kagero_resource::indexes::{Indexes, IndexesError};
}

/// All built-in kinds of the API.
pub mod kinds {

    /// The API definitions of FlowSchemas and PriorityLevelConfigurations, and the default objects of these two
    /// kinds.
    pub mod flow_control {
        pub use kagero_resource::kinds::flow_control::default_objects;
    }

    /// `KindInfo`: the description of one resource of the API, with its names, verbs, table columns and rules for
    /// writing.
    pub mod info {
        pub use kagero_resource::kinds::info::{Column, Kind, KindInfo, Subresource};
    }

    /// The registry: the list of built-in resources, with one `Kind` for each.
    pub mod registry {
        pub use kagero_resource::kinds::registry::{
            AnyKind, Column, Kind, KindInfo, Subresource, find, find_served, is_unstored, kinds,
            served,
        };
    }

    /// Makes the table rows that `kubectl get` prints, from a kind's columns.
    pub mod table {
        pub use kagero_resource::kinds::table::{IncludeObject, column_definitions, duration, row};
    }
}

/// Limits on what a client may send to the API, each with its unit and its reason.
pub mod limits {
    pub use kagero_resource::limits::{
        ACCEPT_BYTES_MAX, BODY_BYTES_MAX, CAUSE_BYTES_MAX, CONTINUE_BYTES_MAX, DEPTH_MAX, Exceeded,
        FINALIZERS_MAX, HEAD_BYTES_MAX, INTER_POD_REQUIREMENTS_MAX, ITEMS_MAX, KEY_BYTES_MAX,
        LIST_DEPTH_MAX, LIST_VALUES_MAX, Limit, MESSAGE_BYTES_MAX, OWNERS_MAX,
        PATCH_COPIED_BYTES_MAX, PATCH_OPERATIONS_MAX, PATCH_SAME_ELEMENT_MAX,
        PATCH_SHIFTED_ELEMENTS_MAX, PATCH_WRITTEN_VALUES_MAX, PATH_BYTES_MAX, QUERY_BYTES_MAX,
        QUERY_PARAMETERS_MAX, SELECTOR_REQUIREMENTS_MAX, SELECTOR_VALUES_MAX, SHOWN_CHARS_MAX,
        SizeCounter, VALUES_MAX, YAML_ALIAS_EVENTS_MIN, YAML_ALIAS_EVENTS_PER_BYTE,
        YAML_ANCHORS_MAX, shorten_message, truncated, without_middle,
    };
}

/// The data that a pod needs from cluster-scoped objects: the certificates of ClusterTrustBundles, and the
/// handler of its RuntimeClass.
pub mod node_reads {
    pub use kagero_resource::node_reads::{
        ClusterScopedObjects, HANDLER_KEY, PodClusterRefs, bundle_key,
    };
}

/// `MetricQuery`: builds the requests for metrics that autoscalers need from other API servers, and parses the
/// responses.
pub mod outside_metrics {
    pub use kagero_resource::outside_metrics::{
        MetricQuery, OutsideMetrics, Reading, Readings, Subject,
    };
}

/// Applies a PATCH request to the current object.
pub mod patch {
    pub use kagero_resource::patch::{PatchError, apply};
}

/// Plans all writes of the API.
pub mod plan {
    pub use kagero_resource::plan::{
        Batch, CLEANUP_FINALIZER, EXPENSIVE_WORK_BYTES, FOREGROUND_FINALIZER, ORPHAN_FINALIZER,
        ROOT_CA_CONFIG_MAP, SERVICE_RANGE, TOKENS_ANNOTATION, charged_namespace,
        first_service_address, may_need_webhooks, plan, plan_again, questions, scale_of,
        work_bytes,
    };

    /// Encodes objects for the store, and serves stored objects without parsing them.
    pub mod codec {
        pub use kagero_resource::plan::codec::{
            decode, encode, with_revision, write_start, write_with_revision,
        };
    }

    /// Limits the number and total size of the objects of some kinds.
    pub mod kind_limits {
        pub use kagero_resource::plan::kind_limits::limited_prefix;
    }
}

/// The projected volume source `podCertificate` (KEP-4317).
pub mod pod_certificate {
    pub use kagero_resource::pod_certificate::{Part, Source, Verdict, leaf_certificate};

    /// Preserves `podCertificate` volume sources when objects are decoded into the types of `k8s-openapi`.
    pub mod carrier {
        pub use kagero_resource::pod_certificate::carrier::{restore_sources, source, sources};
    }
}

/// Role-based access control (RBAC), as a pure function of the stored roles and bindings, a `User` and the
/// requested `Access`.
pub mod rbac {
    pub use kagero_resource::rbac::{
        ADMINS, AUTHENTICATED, Access, Authorizer, GROUP, Grant, MASTERS, Policy, REVOKED_KEY,
        Revoked, RoleRef, Rule, SERVICE_ACCOUNT_PREFIX, Target, UNAUTHENTICATED, User,
    };

    /// Prevents privilege escalation.
    pub mod escalation {
        pub use kagero_resource::rbac::escalation::MissingPermissions;
    }
}

/// Write requests to the API, from clients as well as from controllers, the scheduler and the dispatcher (the
/// leader's component that talks to the nodes).
pub mod request {
    pub use kagero_resource::request::{
        Annotations, ConnectionTier, Deletion, FRONT_PROXY_USER, INTERNAL_USER_PREFIX,
        MANIFESTS_USER, Options, PatchType, Plan, PlanInputs, PlannedReply, Precondition, Reply,
        ReplyRevision, Request, ResourceName, Status, Verb, flow_name,
    };

    /// Checks the syntax of object names, labels, environment variable names and port names, and generates new
    /// names and UIDs.
    pub mod names {
        pub use kagero_resource::request::names::{
            ALPHABET, NameError, Rule, config_key_error, dns_1035_label_error, dns_label_error,
            dns_subdomain_error, env_name_error, generate, ip_address_error, label_value_error,
            node_name_error, path_segment_error, port_name_error, qualified_name_error, uid,
            with_suffix,
        };
    }

    /// The errors of the API.
    pub mod status {
        pub use kagero_resource::request::status::success;
    }

    /// Formats times for API objects (`meta/v1 Time`: RFC 3339 in UTC, in whole seconds), and ages for kubectl's
    /// tables.
    pub mod time {
        pub use kagero_resource::request::time::{duration, text, whole_second};
    }
}

/// The schema table: all types of the supported kinds, with their fields.
pub mod schema {
    pub use kagero_resource::schema::{
        Field, Leaf, Merge, Ownership, Presence, Root, Shape, Type, TypeId, find, metadata, root,
        roots, text, types,
    };

    /// Reads JSON and YAML documents within the limits of `limits.rs`, and reports duplicate keys.
    pub mod document {
        pub use kagero_resource::schema::document::{
            Document, DocumentError, check, from_json, from_json_part, from_yaml, list_from_json,
        };

        /// The one YAML reader, for the bodies of requests and for an operator's files.
        pub mod yaml {
            pub use kagero_resource::schema::document::yaml::{
                Scalars, boolean, decode, documents, documents_within, file,
            };
        }
    }

    /// Small helpers for JSON objects, used throughout the write path.
    pub mod json {
        pub use kagero_resource::schema::json::{ensure_object, items, items_mut, memory_bytes};
    }

    /// Decodes Kubernetes' protobuf bodies into JSON objects.
    pub mod protobuf {
        pub use kagero_resource::schema::protobuf::{CONTENT_TYPE, DecodeError, decode};
    }

    /// Removes unknown and empty fields from an object, in the same way as Kubernetes.
    pub mod prune {
        pub use kagero_resource::schema::prune::{prune, zero_value};
    }

    /// Parses and adds resource quantities: `100m`, `1Gi`, `1e3`, `128974848`.
    pub mod quantity {
        pub use kagero_resource::schema::quantity::{Quantity, QuantityError};
    }

    /// Strict validation: finds unknown fields, and values of the wrong JSON type.
    pub mod strict {
        pub use kagero_resource::schema::strict::{Problem, ProblemKind, check, check_metadata};
    }
}

/// Label and field selectors.
pub mod selector {
    pub use kagero_resource::selector::{
        Labels, Selector, SelectorError, field_pointers, selector_text, selects,
    };
}

/// Parses URLs that a client or a pod controls.
pub mod urls {
    pub use kagero_resource::urls::{join, parse};
}

/// Validation errors (`Causes`), each with its field path, and the checks of metadata that all kinds share.
pub mod validate {
    pub use kagero_resource::validate::{Cause, Causes};

    /// Validates HorizontalPodAutoscalers.
    pub mod autoscaler {
        pub use kagero_resource::validate::autoscaler::autoscaler;
    }

    /// Validates Ingresses and IngressClasses.
    pub mod ingress {
        pub use kagero_resource::validate::ingress::{
            CLASS_ANNOTATION, NGINX_PREFIX, SUPPORTED_NGINX_ANNOTATIONS, access_rule_of_service,
            ingress, is_unenforced_access_rule, restricts_access, suggests_restriction,
        };

        /// Tells which paths of an Ingress are regular expressions, and whether the proxy can match them.
        pub mod patterns {
            pub use kagero_resource::validate::ingress::patterns::{
                is_pattern, path_problem, split_look_ahead,
            };
        }

        /// The annotations that the built-in Ingress serves.
        pub mod served {
            pub use kagero_resource::validate::ingress::served::{
                BadValue, Dialect, NGINX, Served, TRAEFIK_SERVICE, Values,
            };
        }

        /// `Syntax`: the kinds of value that annotations for Ingresses have.
        pub mod syntax {
            pub use kagero_resource::validate::ingress::syntax::{
                Syntax, VARIABLES, is_origin, list_items, parse_seconds, parse_set_headers,
                parse_size,
            };
        }
    }

    /// Validates PriorityClasses.
    pub mod priority_class {
        pub use kagero_resource::validate::priority_class::SYSTEM_CLASSES;
    }

    /// Validates long-running workloads, such as Deployments and StatefulSets, and also PodDisruptionBudgets.
    pub mod workload {
        pub use kagero_resource::validate::workload::{daemon_set, replica_set, stateful_set};
    }
}

#[doc(hidden)]
pub mod world {
    pub use kagero_resource::world::{World, key, template};
}
