//! The table. `spec.rs` explains its words, and `row.rs` the scopes and the roles.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{BoolValueParser, EnumValueParser, PathBufValueParser, StringValueParser};
use clap::value_parser;
use jiff::SignedDuration;
use kagero_apply::manifests::record::Mode;
use kagero_apply::manifests::rendering::{HELM_IMAGE, KUSTOMIZE_IMAGE};
use kagero_records::claim_backups::parse_interval;
use kagero_records::machines::PoolSize;
use kagero_records::pod_network::PodNetworkMode;
use kagero_resource::cache::addresses::Span;
use kagero_resource::plan::SERVICE_RANGE;
use kagero_resource::{PodSecurity, ReportedVersion};

use crate::choices::{
    self, AccessLogChoice, AuditChoice, CloudChoice, NotifyChoice, RuntimeChoice, SyncChoice,
    UserNamespaces, VoterChoice,
};
use crate::spec::{list, one, optional, set, settings, switch};
use crate::values::{self, ListenAddresses, PublicAddress, SecretUrl};

settings! {
    First {
        /// The node's name, unique in the cluster
        name: Option<String>, Identity, Both = optional("NAME", values::node_name)
            .otherwise("the host's name at the first start");
        /// File with the cluster's secret from `kagero secret`, the same on all nodes and readable only by root. Alternatively
        /// a cloud vault, read with the machine's identity: `azure://VAULT/NAME`, `aws://REGION/NAME`, `gcp://PROJECT/NAME`.
        /// Required for non-loopback addresses
        secret: Option<String>, Identity, Members = optional("FILE", StringValueParser::new())
            .otherwise("the systemd credential `kagero-secret`, if present").needs_secret();
        /// Address for connections from other nodes. An IPv6 address stands in brackets, and port 0 picks a free port
        listen: String, Identity, Both = one("HOST:PORT", values::address, "127.0.0.1:7443");
        /// Address of the Kubernetes API, which every node serves
        api: String, Identity, Both = one("HOST:PORT", values::address, "127.0.0.1:6443");
        /// Peer addresses (--listen) by which nodes find their cluster, usually its first three, this one included. A new
        /// cluster forms once all of them answer and none is in a cluster. Required without --init
        seeds: Vec<String>, Identity, Both = list("HOST:PORT,…", values::connectable_address);
        /// Form a cluster at once if no seed is in one, without waiting for all seeds; from the newest snapshot, if there is
        /// one. When newly added, it also gives up on the voters that the nodes remember, and on a lost state. Remove it once
        /// there are several nodes: a machine that is installed anew and reaches none for 5 s would form a second cluster
        init: bool, Identity, Members = switch().needs_secret();
    }
    Sites {
        /// Email address for ACME. Enables ordering and renewing certificates for Ingresses whose Secret is missing. The
        /// address is sent to the certificate authority, and by setting it you agree to its terms
        acme_email: Option<String>, Cluster, Members = optional("ADDRESS", values::email);
        /// Directory URL of the ACME server that issues the certificates
        acme_server: String, Cluster, Members =
            one("URL", StringValueParser::new(), "https://acme-v02.api.letsencrypt.org/directory");
        /// HTTP and HTTPS listeners for Ingresses: two ports, two ADDRESS:PORT pairs, or `off`. The ports are bound once an
        /// Ingress exists
        ingress: ListenAddresses, Node, Workers = one("HTTP,HTTPS", values::listen_addresses, "80,443");
        /// Load balancers or tunnels in front of the nodes. Ingresses take the visitor's address and scheme from their
        /// X-Forwarded-For and X-Forwarded-Proto
        ingress_trusted_proxies: Vec<String>, Node, Both = set("RANGE,…", values::trimmed);
        /// File that gets a line for each request to this node's Ingresses, or `-` (in YAML `"-"`) for standard output. The
        /// file is rotated at 20 MiB, and four older ones are kept
        ingress_access_log: Option<PathBuf>, Node, Workers = optional("FILE", PathBufValueParser::new());
        /// Format of --ingress-access-log
        ingress_access_log_format: AccessLogChoice, Node, Workers = one("FORMAT", EnumValueParser::new(), "combined");
    }
    State {
        /// Object store for backups of the cluster's state, in case every machine is lost: `s3://`, `az://` or
        /// `gs://BUCKET/PATH`, or a `file:///FOLDER` that all members see. Each cluster needs its own. The keys come from the
        /// usual variables (`AWS_…`, `AZURE_…`, `GOOGLE_…`) or from the machine's identity
        snapshots: Option<String>, Cluster, Members = optional("URL", StringValueParser::new())
            .compared_as(|url| url.trim_end_matches('/').to_owned()).needs_secret();
        /// Interval between backups, if the state has changed: 1s to 24h. The loss of all machines may undo the writes of
        /// one interval and one upload
        snapshot_interval: Duration, Cluster, Members = one("TIME", values::time, "60s");
        /// Back up every claim of local-path to --snapshots this often, also on workers: 1m to 365d. A claim's annotation
        /// kagero.dev/backup overrides it, also with `never`
        backup_volumes: Option<String>, Cluster, Members = optional("TIME", values::backup_interval)
            .compared_as(|text| parse_interval(text).map_or(text.to_owned(), |it| it.to_string())).needs_secret();
        /// Another cluster's --snapshots, which is only read: to try its backups. A cluster without a state begins as a new one
        /// with the newest snapshot there, and `kagero backup restore` finds the volumes. Needs that cluster's secret
        restore_from: Option<String>, Node, Members = optional("URL", StringValueParser::new()).needs_secret();
        /// Keep an encrypted copy of the cluster's state in --data-dir, so that the cluster comes back after all machines were
        /// off. Changes are appended as --sync-writes says, or else within a minute; nothing is written while idle
        local_snapshots: bool, Node, Both = one("BOOL", BoolValueParser::new(), "true").not_for_tenants();
        /// When the voters have a change on their disks before the client gets its answer. Leases, Events and the status of
        /// built-in kinds never wait for a disk
        sync_writes: SyncChoice, Cluster, Members = one("WHEN", EnumValueParser::new(), "auto");
        /// Memory limit for the cluster state on this node, e.g. 2Gi; at least 16Mi. Every member holds the whole state, so the
        /// smallest quota applies: writes beyond it are rejected (507), deletions are not. The leader briefly needs up to eight
        /// times as much
        state_quota: Option<u64>, Node, Members = optional("QUANTITY", values::state_quota)
            .otherwise("a twelfth of the memory that this process may use, at most 2Gi");
        /// After the loss of a majority, continue with the surviving nodes without `kagero recover`, once every missing
        /// member is proven dead by the cloud or by a new process in its place. The newest writes may be lost. Needs --snapshots
        auto_recover: bool, Cluster, Members = switch().needs_secret();
        /// Also accept unencrypted snapshots written by earlier versions. Use only for the first start after an upgrade: anyone
        /// with write access to the object store can forge such a snapshot
        open_snapshots: bool, Node, Members = switch();
    }
    Problems {
        /// Send a message here when a problem has lasted, and when it ends. The URL is a secret: write it into the file of
        /// --config, or give the absolute path of a file that has it
        notify: Option<SecretUrl>, Cluster, Members = optional("URL", SecretUrl::from_str).secret().needs_secret();
        /// What the receiver of --notify takes
        notify_format: NotifyChoice, Cluster, Members = one("FORMAT", EnumValueParser::new(), "auto");
        /// How long a problem must have been on the list before a message tells of it: 5s to 24h
        notify_after: SignedDuration, Cluster, Members = one("TIME", values::notify_delay, "2m");
        /// The leader fetches this URL each minute, so that a service outside notices a dead cluster. A secret, like --notify
        heartbeat: Option<SecretUrl>, Cluster, Members = optional("URL", SecretUrl::from_str).secret().needs_secret();
    }
    Pods {
        /// Container runtime. `auto` selects `kagero` if supported, otherwise `docker`; it never selects `process`, which gives
        /// pods access to the host
        runtime: Option<RuntimeChoice>, Node, Both = one("RUNTIME", choices::runtime_or_none(), "auto").not_for_tenants();
        /// Labels of the Node object, beside the standard ones. In a cloud these include the instance type, and on AWS and Google Cloud zone and region
        node_labels: Vec<(String, String)>, Machine, Workers = list("KEY=VALUE,…", values::label);
        /// Maximum number of pods on this node
        max_pods: u64, Node, Workers = one("N", u64::from_str, "110");
        /// CPU reserved for the system and unavailable to pods, e.g. 500m or 1
        reserved_cpu: u64, Node, Workers = one("QUANTITY", values::cpu_millis, "0");
        /// Memory reserved for the system and unavailable to pods, e.g. 256Mi
        reserved_memory: u64, Node, Workers = one("QUANTITY", values::bytes, "0");
        /// With --runtime kagero: which pods get a user namespace, so that their root is not the machine's
        user_namespaces: UserNamespaces, Node, Workers = one("PODS", EnumValueParser::new(), "requested");
        /// With --runtime kagero: OCI runtime to use instead of the built-in one: /usr/sbin/runc, /usr/bin/crun or a program
        /// with a compatible command line
        oci_runtime: Option<PathBuf>, Node, Workers = optional("PATH", PathBufValueParser::new());
        /// With --runtime kagero: keep containers' logs in /var/log/pods, where log shippers read them. If false, they are in
        /// --data-dir
        pod_log_files: bool, Node, Workers = one("BOOL", BoolValueParser::new(), "true");
        /// With --runtime kagero: mirrors to try, in order, before the registry itself, e.g.
        /// `docker.io=https://mirror.example`. For a registry without TLS, list it as its own mirror:
        /// `10.0.0.2:5000=http://10.0.0.2:5000`
        registry_mirrors: Vec<(String, String)>, Node, Both = list("REGISTRY=URL,…", values::mirror);
        /// Serve a registry on this loopback port: after `docker push localhost:PORT/app` on one node, pods on all nodes can
        /// run that image
        registry_port: Option<u16>, Cluster, Both = optional("PORT", value_parser!(u16).range(1..));
        /// Refuse `kagero image push` at this node if all its pushed images would then take more, such as 20Gi
        image_quota: Option<u64>, Node, Members = optional("QUANTITY", values::bytes)
            .otherwise("no limit; for a tenant's members 10Gi").needs_secret();
    }
    Network {
        /// Address range for pods: a private range that your network does not use, or one of IPv4 and one of IPv6. Each node
        /// is assigned a /24 or a /64 from it, so a /16 or a /56 is enough for 256 nodes
        pod_cidr: Vec<String>, Cluster, Both = list("RANGE,…", values::pod_range).default("10.42.0.0/16")
            .fixed("the nodes have their pods' ranges from it");
        /// Address range for Services: one for each --pod-cidr range, in the same order
        service_cidr: Vec<String>, Cluster, Both = list("RANGE,…", values::service_range).default(SERVICE_RANGE)
            .fixed("the Services have their addresses from it");
        /// Transport for pod traffic between machines: wireguard (encrypted, UDP port 7444), overlay (VXLAN, UDP port 7443),
        /// direct (plain routes, if all machines are on one network), or auto: wireguard if either machine has a public
        /// address, otherwise overlay
        pod_network: PodNetworkMode, Node, Both = one("MODE", PodNetworkMode::from_str, "auto");
        /// Address that other nodes connect to, if it is not --listen: behind address translation, or if that means all
        /// addresses
        advertise: Option<String>, Identity, Both = optional("HOST:PORT", values::connectable_address);
        /// Address at which other nodes and pods reach this node's API, if it is not --api (behind a Service, for example)
        advertise_api: Option<SocketAddr>, Identity, Both = optional("IP:PORT", values::api_address);
        /// The node's addresses, at most one of each family
        node_ip: Vec<IpAddr>, Identity, Both = list("ADDRESS,…", values::node_address)
            .otherwise("that of --advertise or --listen; if the pods have another family, also that of the default route");
        /// The addresses at which visitors reach this machine, at most one of each family, or `none`. LoadBalancers and
        /// Ingresses list them
        public_address: Vec<PublicAddress>, Identity, Workers = list("ADDRESS,…", values::public_address)
            .otherwise("those that the cloud names");
        /// Free addresses in the machines' network, each range a CIDR or FROM-TO. Every LoadBalancer, and each Ingress that
        /// asks, gets one, which moves when its machine is lost. Not in Azure, AWS or Google Cloud
        load_balancer_range: Vec<Span>, Node, Both = set("RANGE,…", Span::from_str);
        /// A free address in the machines' network at which one living node serves the API, with the port of --api. Not in
        /// Azure, AWS or Google Cloud
        api_address: Vec<IpAddr>, Node, Members = set("ADDRESS,…", values::ip_address).not_for_tenants();
        /// Upstream DNS servers for pods' queries for names outside the cluster
        dns_upstream: Vec<SocketAddr>, Node, Workers = list("ADDRESS[:PORT],…", values::name_server)
            .otherwise("those that the host's /etc/resolv.conf has at each query");
        /// Program that points a DNS name at the living nodes. The leader runs it with $ADDRESSES at each change, so every
        /// node that may vote needs it
        dns_command: Option<PathBuf>, Node, Members = optional("FILE", PathBufValueParser::new())
            .needs_secret().not_for_tenants();
    }
    Membership {
        /// Number of voting nodes: 1, 3 or 5. The cluster chooses its healthiest members; the others are standbys
        voters: usize, Cluster, Members = one("N", values::voters, "3").not_for_tenants();
        /// Whether this node may vote
        voter: VoterChoice, Machine, Members = one("VOTER", EnumValueParser::new(), "auto");
        /// File with a join token from `kagero token`. Use it instead of the secret for a node that only runs pods: the node
        /// never votes, and compromising it does not expose the cluster's secret
        token: Option<PathBuf>, Identity, Workers = optional("FILE", PathBufValueParser::new())
            .otherwise("the systemd credential `kagero-token`, if present").not_for_tenants();
        /// Form an empty cluster only with --init. Seeds that have lost their state then wait, unless they can restore it
        require_init: bool, Node, Members = switch().not_for_tenants();
    }
    Access {
        /// Pod Security level for namespaces without the label pod-security.kubernetes.io/enforce: privileged (unrestricted,
        /// including full control of the node), warn (the same, with a warning about what baseline forbids), baseline or
        /// restricted
        pod_security: PodSecurity, Cluster, Members = one("LEVEL", PodSecurity::parse_default, "baseline");
        /// The version of Kubernetes that the cluster reports, from 1.33 to 1.37. The API is the same for all. Without it, a new
        /// cluster reports the newest, and an existing one keeps its own
        kubernetes_version: Option<ReportedVersion>, Cluster, Members = optional("VERSION", ReportedVersion::from_str)
            .needs_secret();
        /// Audit log for this node's API: one JSON line on standard error for each request that changes something, reads
        /// Secrets, connects to a container or is denied (`writes`), or for every request (`all`). Request and response
        /// contents are not logged, unless an admission policy or webhook adds them as an audit annotation
        audit: AuditChoice, Node, Members = one("WHAT", EnumValueParser::new(), "off");
        /// URL of the OpenID Connect provider for user login, such as Keycloak, Dex, Entra ID or Google, as its tokens have it
        oidc_issuer_url: Option<String>, Cluster, Members = optional("URL", values::issuer_url).requires("oidc_client_id");
        /// Client ID that tokens must be issued for
        oidc_client_id: Option<String>, Cluster, Members = optional("ID", StringValueParser::new()).requires("oidc_issuer_url");
        /// Token claim to use as the user name, e.g. email
        oidc_username_claim: String, Cluster, Members = one("CLAIM", StringValueParser::new(), "sub");
        /// Prefix for user names; - for none
        oidc_username_prefix: Option<String>, Cluster, Members = optional("TEXT", StringValueParser::new())
            .otherwise("none for an email address, otherwise the provider's URL and #").may_begin_with_hyphen();
        /// Token claim to use as the user's groups, e.g. groups
        oidc_groups_claim: Option<String>, Cluster, Members = optional("CLAIM", StringValueParser::new());
        /// Prefix for group names, e.g. `oidc:`
        oidc_groups_prefix: Option<String>, Cluster, Members = optional("TEXT", StringValueParser::new());
        /// Claims that a token must contain, e.g. hd=example.com
        oidc_required_claim: Vec<(String, String)>, Cluster, Members = set("CLAIM=VALUE,…", values::required_claim);
        /// File with the CA certificates that verify the provider's server
        oidc_ca_file: Option<PathBuf>, Node, Members = optional("FILE", PathBufValueParser::new())
            .otherwise("those that this machine trusts");
        /// Allow non-loopback addresses without a secret. DANGEROUS: nothing is encrypted, and anyone who reaches the node,
        /// including every pod, controls the cluster and its machines. Has no effect with a secret or a token
        insecure_listen: bool, Node, Members = switch();
    }
    Manifests {
        /// Folder of manifests to apply, in the order of their names, once the cluster has formed. Or a URL to follow, with
        /// subfolders and pruning: a repository's .tar.gz archive, with #FOLDER if needed, or `file:///DIR`
        manifests: Option<PathBuf>, Cluster, Members = optional("SOURCE", PathBufValueParser::new()).secret().needs_secret();
        /// File or vault with the token for a private repository in --manifests
        manifests_token: Option<String>, Node, Members = optional("FILE", StringValueParser::new());
        /// How often the leader fetches the URL of --manifests: 1s to 24h
        manifests_interval: Duration, Cluster, Members = one("TIME", values::time, "60s");
        /// What succeeds or fails together in a repository: `folders` or `whole`
        manifests_mode: Option<Mode>, Cluster, Members = optional("MODE", Mode::from_str)
            .otherwise("the cluster's last; for a new one, folders");
        /// Image with kustomize, sh and tar, for a repository's Kustomizations
        manifests_kustomize_image: String, Cluster, Members = one("IMAGE", StringValueParser::new(), KUSTOMIZE_IMAGE);
        /// Image with helm, sh and tar, for a repository's charts
        manifests_helm_image: String, Cluster, Members = one("IMAGE", StringValueParser::new(), HELM_IMAGE);
    }
    Cloud {
        /// Cloud provider to query for this machine's termination notices and for the state of other machines. Without one, a
        /// scheduled or starting shutdown serves as the notice
        cloud: CloudChoice, Node, Both = one("CLOUD", EnumValueParser::new(), "auto").only_for_a_tenants_members();
        /// Number of machines to run in each pool: N always, and up to M while pods wait for capacity. The leader restarts
        /// machines reclaimed by the cloud and stops idle ones. The tag `kagero-pool` sets a machine's pool
        machines: Vec<(String, PoolSize)>, Cluster, Members = set("POOL=N[-M],…", values::pool);
        /// How long a machine above its pool's minimum may be without pods before it is stopped: 1s to 24h
        machine_idle_time: Duration, Cluster, Members = one("TIME", values::time, "60s");
        /// Hourly price per machine size (or `default`), in any currency; used by `kagero status --cost`
        machine_prices: Vec<(String, f64)>, Cluster, Members = set("SIZE=PRICE,…", values::price);
        /// What each further item of the cloud's bill costs a month, such as `disks`; shown by `kagero status --cost`
        fixed_costs: Vec<(String, f64)>, Cluster, Members = set("ITEM=AMOUNT,…", values::fixed_cost);
        /// Where and when the prices were read; shown by `kagero status --cost`
        price_source: Option<String>, Cluster, Members = optional("TEXT", StringValueParser::new());
        /// Monthly budget for all machines. Once it is spent, no machine is started until the next month, and those above
        /// each pool's minimum are stopped
        machine_budget: Option<f64>, Cluster, Members = optional("AMOUNT", values::amount);
    }
    Machine {
        /// Directory for what is on disk: pods' emptyDirs, the folders of PersistentVolumes, and copies of the cluster's state
        data_dir: Option<PathBuf>, Machine, Both = optional("DIR", PathBufValueParser::new()).otherwise("/var/lib/kagero/NAME");
        /// Directory for pods' files in memory, such as Secrets, and for the journal that outlives a crash; should be on a tmpfs
        run_dir: Option<PathBuf>, Machine, Both = optional("DIR", PathBufValueParser::new()).otherwise("/run/kagero/NAME");
        /// Directory for the images of --runtime kagero; all nodes of a machine share it
        image_dir: PathBuf, Machine, Workers = one("DIR", PathBufValueParser::new(), "/var/lib/kagero/images");
        /// Log filter for standard error: error, warn, info, debug, trace or module=level,…
        log: String, Node, Both = one("FILTER", StringValueParser::new(), "info").only_for_a_tenants_members();
        /// An id of the machine that stays the same when it restarts
        machine_id: Option<String>, Identity, Both = optional("ID", StringValueParser::new())
            .otherwise("/etc/machine-id").hidden();
        /// An id of this boot of the machine
        boot_id: Option<String>, Identity, Both = optional("ID", StringValueParser::new()).otherwise("the kernel's").hidden();
        /// Exit when the parent process exits
        die_with_parent: bool, Identity, Both = switch().hidden();
    }
}
