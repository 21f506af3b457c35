//! Streams the user's large files and folders into their claims.
//!
//! Where a service may write, later changes are only named. To merge some files of a database into a newer state of it would ruin both.

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use kagero_client::output::print_stderr;
use kagero_transport::clock::{Clock, SystemClock};
use serde_json::{Value, json};

use crate::archive::{self, Entries};
use crate::helper::{self, Helper, START_TIME_MAX};
use crate::init_words::{COMPARE, FILES_SUBCOMMAND, FILLED_AT, OVERWRITE, RECEIVE, SENT};
use crate::json::{claims, service};
use crate::namespace::Namespace;
use crate::session::{self, Input};
use crate::translate::Transfer;
use crate::translate::tree::ROOT;

/// Makes the transfers that these workloads need. Returns the claims that have got files.
/// `before_overwriting` runs before files replace those of a claim.
pub async fn all(
    namespace: &Namespace,
    transfers: &[Transfer],
    workloads: &[&Value],
    before_overwriting: &mut impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<BTreeSet<String>> {
    let (mut left, mut filled) = (transfers.to_vec(), BTreeSet::new());
    for workload in workloads {
        let is_own = |transfer: &mut Transfer| claims(workload).any(|it| it == transfer.claim);
        let own = left.extract_if(.., is_own).collect::<Vec<_>>();
        if own.is_empty() {
            continue;
        }
        let helper = Helper::create(namespace, "files", receiver(workload)).await;
        let helper = helper.context("starting a pod that receives your files")?;
        let subject = format!("the files of {}", service(workload));
        helper
            .await_state("running", &subject, START_TIME_MAX)
            .await?;
        for transfer in own {
            let sent = send(namespace, &helper, &transfer, before_overwriting).await;
            let failure = || {
                format!(
                    "{} is not sent, and no service has changed",
                    transfer.path.display()
                )
            };
            filled.extend(sent.with_context(failure)?.then_some(transfer.claim));
        }
    }
    Ok(filled)
}

/// It has all claims of the workload, so that they come to be on one node.
fn receiver(workload: &Value) -> Value {
    let own = crate::json::pod_spec(workload);
    let volume = |claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
    let mount = |claim| json!({"name": claim, "mountPath": format!("/volumes/{claim}")});
    let mut container = helper::container(&["pause"]);
    container["volumeMounts"] = claims(workload).map(mount).collect();
    // Only root can give files their owners.
    container["securityContext"] = json!({"runAsUser": 0});
    json!({"spec": {
        "containers": [container], "volumes": claims(workload).map(volume).collect::<Value>(),
        "nodeSelector": own["nodeSelector"], "affinity": {"nodeAffinity": own["affinity"]["nodeAffinity"]},
    }})
}

/// Returns whether the claim has got the files.
async fn send(
    namespace: &Namespace,
    helper: &Helper<'_>,
    transfer: &Transfer,
    before_overwriting: &mut impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<bool> {
    let step = async |step: &str, input: Option<Input>| {
        let volume = format!("/volumes/{}", transfer.claim);
        let command = ["./kagero", FILES_SUBCOMMAND, step, &volume].map(str::to_owned);
        let (place, mut said) = ((&*helper.path, "helper"), Vec::new());
        let code = session::run(&namespace.client, place, &command, input, &mut said).await?;
        ensure!(
            code == 0,
            "the node has failed with the message above; if it lacks the step, upgrade it"
        );
        Ok(String::from_utf8(said)?)
    };
    let (shown, claim) = (transfer.path.display(), &transfer.claim);
    let path = transfer
        .path
        .canonicalize()
        .unwrap_or(transfer.path.clone());
    let filled_at = step(FILLED_AT, None).await?;
    if filled_at.is_empty() {
        print_stderr(format_args!("sending {shown} to the claim {claim}"));
        let now = SystemClock::new().wall_time().as_second().to_string();
        let pack = move |to: &mut dyn Write| {
            archive::pack(&path, Path::new(ROOT), Entries::Marked(SENT, &now), to)
        };
        step(RECEIVE, Some(Box::new(pack))).await?;
        print_stderr(format_args!("{shown} has arrived"));
        return Ok(true);
    }
    let since = filled_at.trim().parse()?;
    let root = path.clone();
    let changes = move |to: &mut dyn Write| list_changes(&root, since, to);
    let differing = step(COMPARE, Some(Box::new(changes))).await?;
    let differing = differing.lines().map(serde_json::from_str);
    let differing: BTreeSet<PathBuf> = differing.collect::<Result<_, _>>()?;
    if !differing.is_empty() && !transfer.is_written {
        before_overwriting().await?;
        print_stderr(format_args!("sending the changes of {shown}"));
        let pack = move |to: &mut dyn Write| {
            archive::pack(&path, Path::new(ROOT), Entries::Only(&differing), to)
        };
        step(OVERWRITE, Some(Box::new(pack))).await?;
        return Ok(true);
    }
    for name in &differing {
        let local = transfer.path.iter().chain(name.iter().skip(1));
        print_stderr(format_args!(
            "not sent: {:?}",
            local.collect::<PathBuf>().display().to_string()
        ));
    }
    if !differing.is_empty() {
        print_stderr(format_args!(
            "warning: {shown} has moved into the claim {claim}, and later changes stay here; `kagero compose cp` sends them"
        ));
    }
    Ok(false)
}

fn list_changes(path: &Path, since: i64, to: &mut dyn Write) -> anyhow::Result<()> {
    let mut lines = BufWriter::new(to);
    let walked = archive::walk(path, Path::new(ROOT), &mut |_, name, file| {
        let is_history = name.iter().any(|part| part == ".git");
        if file.ctime() >= since && archive::is_packed(file) && !file.is_dir() && !is_history {
            writeln!(
                lines,
                "{}",
                json!([name.to_string_lossy(), file.len(), file.mtime()])
            )?;
        }
        Ok(())
    });
    if let Err(error) = walked {
        print_stderr(format_args!(
            "warning: some changes may not be named: {error}"
        ));
    }
    Ok(lines.flush()?)
}
