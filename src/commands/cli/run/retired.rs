//! [`RunArgs`] and its groups of flags, as releases offered them. They take the table's flags, and show the values for
//! which they have a field.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, Error, FromArgMatches};
use kagero_client::secret_source::SecretSource;
use kagero_control::machines::PoolSize;
use kagero_interfaces::data_plane::mode::PodNetworkMode;
use kagero_resource::PodSecurity;
use kagero_resource::cache::addresses::Span;
use kagero_settings::choices::{AuditChoice, CloudChoice, UserNamespaces};
use kagero_settings::values::{ListenAddresses, PublicAddress};

use super::{Run, VoterChoice};
use crate::cli::RuntimeChoice;
use crate::cli::manifests::FollowArgs;

fn secret_flag(run: &Run) -> Option<SecretSource> {
    run.secret_flag.clone()
}

/// Defines a struct. Its `copied` fields are those of [`Run`] with the same names, the `converted` ones are computed from
/// that, and the `groups` are other such structs.
macro_rules! adapter {
    (
        $(#[$meta:meta])* $name:ident
        copied { $($copied:ident: $copied_type:ty),* $(,)? }
        $(converted { $($converted:ident: $converted_type:ty = $convert:expr),* $(,)? })?
        $(groups { $($group:ident: $group_type:ty),* $(,)? })?
    ) => {
        $(#[$meta])*
        #[allow(missing_docs, reason = "the table explains each flag")]
        #[allow(clippy::struct_excessive_bools, clippy::struct_field_names, reason = "the fields are the flags")]
        pub struct $name {
            $(pub $copied: $copied_type,)*
            $($(pub $converted: $converted_type,)*)?
            $($(pub $group: $group_type,)*)?
        }

        impl FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
                let run = Run::from_arg_matches(matches)?;
                Ok(Self {
                    $($copied: Clone::clone(&run.$copied),)*
                    $($($converted: $convert(&run),)*)?
                    $($($group: FromArgMatches::from_arg_matches(matches)?,)*)?
                })
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
                let new = Self::from_arg_matches(matches)?;
                $(if matches.contains_id(stringify!($copied)) {
                    self.$copied = new.$copied;
                })*
                $($(if matches.contains_id(stringify!($converted)) {
                    self.$converted = new.$converted;
                })*)?
                $($(self.$group.update_from_arg_matches(matches)?;)*)?
                Ok(())
            }
        }

        adapter!(flags of $name);
    };
    (flags of $name:ident) => {
        impl Args for $name {
            fn augment_args(command: Command) -> Command {
                Run::flags(command)
            }

            fn augment_args_for_update(command: Command) -> Command {
                Run::flags(command)
            }
        }
    };
}

adapter! {
    /// Arguments of `kagero run`. Each field has the value of the flag with its name.
    #[derive(Debug)]
    RunArgs
    copied {
        config: Option<PathBuf>, name: Option<String>, listen: String, api: String, advertise: Option<String>,
        advertise_api: Option<SocketAddr>, seeds: Vec<String>, init: bool, require_init: bool, voters: usize,
        voter: VoterChoice, node_labels: Vec<(String, String)>, max_pods: u64, pod_security: PodSecurity, reserved_cpu: u64,
        reserved_memory: u64, state_quota: Option<u64>, run_dir: Option<PathBuf>, data_dir: Option<PathBuf>,
        pod_log_files: bool, dns_upstream: Vec<SocketAddr>, dns_command: Option<PathBuf>, local_snapshots: bool,
        snapshots: Option<String>, snapshot_interval: Duration, manifests: Option<PathBuf>, auto_recover: bool, log: String,
        machine_id: Option<String>, boot_id: Option<String>, die_with_parent: bool,
    }
    converted { runtime: RuntimeChoice = Run::runtime_or_process }
    groups {
        secret: SecretArgs, runs_pods: RunsPods, network: NetworkArgs, containers: ContainersArgs, following: FollowArgs,
        ingress: IngressArgs, cloud: CloudArgs,
    }
}

impl RunArgs {
    /// The node's labels. If a key is given twice, the last one wins.
    pub fn labels(&self) -> BTreeMap<String, String> {
        self.node_labels.iter().cloned().collect()
    }
}

adapter! {
    #[derive(Clone, Debug)]
    SecretArgs
    copied { token: Option<PathBuf>, audit: AuditChoice, open_snapshots: bool, insecure_listen: bool }
    converted { secret: Option<SecretSource> = secret_flag }
    groups { login: LoginArgs }
}

adapter! {
    #[derive(Clone, Debug)]
    LoginArgs
    copied {
        oidc_issuer_url: Option<String>, oidc_client_id: Option<String>, oidc_username_claim: String,
        oidc_username_prefix: Option<String>, oidc_groups_claim: Option<String>, oidc_groups_prefix: Option<String>,
        oidc_required_claim: Vec<(String, String)>, oidc_ca_file: Option<PathBuf>,
    }
}

adapter! {
    #[derive(Clone, Debug)]
    NetworkArgs
    copied {
        pod_cidr: Vec<String>, service_cidr: Vec<String>, node_ip: Vec<IpAddr>, public_address: Vec<PublicAddress>,
        pod_network: PodNetworkMode,
    }
    groups { moving: AddressArgs }
}

adapter! {
    #[derive(Clone, Debug)]
    AddressArgs
    copied { load_balancer_range: Vec<Span>, api_address: Vec<IpAddr> }
}

adapter! {
    #[derive(Clone, Debug)]
    ContainersArgs
    copied {
        image_dir: PathBuf, registry_mirrors: Vec<(String, String)>, registry_port: Option<u16>,
        oci_runtime: Option<PathBuf>, user_namespaces: UserNamespaces,
    }
}

adapter! {
    #[derive(Clone, Debug)]
    IngressArgs
    copied {
        ingress: ListenAddresses, ingress_trusted_proxies: Vec<String>, acme_email: Option<String>, acme_server: String,
    }
}

adapter! {
    #[derive(Clone, Debug)]
    CloudArgs
    copied {
        cloud: CloudChoice, machines: Vec<(String, PoolSize)>, machine_idle_time: Duration,
        machine_prices: Vec<(String, f64)>, machine_budget: Option<f64>,
    }
}

/// False with `--runtime none`, for which [`RunArgs::runtime`] is [`RuntimeChoice::Process`].
#[derive(Clone, Copy, Debug)]
pub struct RunsPods(pub bool);

impl FromArgMatches for RunsPods {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Ok(Self(Run::from_arg_matches(matches)?.runs_pods()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

adapter!(flags of RunsPods);

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        run: RunArgs,
    }

    #[test]
    fn the_released_type_takes_all_flags_and_keeps_its_fields() {
        let line = "own --name a --secret /s --runtime none --notify /n --api-address 192.0.2.1 --manifests-interval 2m";
        let mut program = Program::try_parse_from(line.split(' ')).unwrap();
        let run = &program.run;
        assert_eq!(run.secret.secret, Some(SecretSource::File("/s".into())));
        assert_eq!(
            (run.runtime, run.runs_pods.0),
            (RuntimeChoice::Process, false)
        );
        assert_eq!(
            run.network.moving.api_address,
            [IpAddr::from([192, 0, 2, 1])]
        );
        assert_eq!(run.following.manifests_interval.as_secs(), 120);
        program
            .try_update_from(["own", "--machines", "a=1"])
            .unwrap();
        assert_eq!(program.run.name.as_deref(), Some("a"));
        assert_eq!(program.run.cloud.machines.len(), 1);
    }
}
