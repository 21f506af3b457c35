//! [`RemoteDepot`]: the calls of [`Depot`] and [`Files`], as requests to a member.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use kagero_interfaces::repositories::{Failure, Files, Repository};
use kagero_records::claim_backups::Backup;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::limits::{CAUSE_BYTES_MAX, without_middle};
use tokio::sync::{Mutex, watch};

use super::link::{Link, Members, Unserved, Work};
use super::{Ask, Replied, Reply};
use crate::backup::depot::{ClaimId, Comparison, Depot, Fetched, Holding, MemberDepot, NewBackup};
use crate::backup::source::Source;

/// The depot of any member, if possible of this node itself.
/// It has a connection only during a call, or while a call's result is in use.
pub struct RemoteDepot {
    /// The way to them.
    pub members: Rc<Members>,
    /// This node's own depot, if it has the secret and the store.
    pub own: Option<MemberDepot>,
    /// This node's replica, without which `own` cannot work.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
}

impl RemoteDepot {
    fn own(&self) -> Option<&MemberDepot> {
        self.own
            .as_ref()
            .filter(|_| self.cluster_view.has_replica())
    }
}

fn wrong_reply() -> Failure {
    Failure::Store("a member sent the wrong kind of answer about backups".to_owned())
}

#[async_trait(?Send)]
impl Depot for RemoteDepot {
    async fn source(&self, claim: &ClaimId) -> Result<Source, Failure> {
        if let Some(own) = self.own() {
            return own.source(claim).await;
        }
        match self.members.ask(&Ask::Source(claim.clone())).await {
            Ok((_, Reply::Source(source))) => Ok(*source),
            Ok(_) => Err(wrong_reply()),
            Err(Unserved::NotOffered(_)) => Ok(Source::Nothing),
            Err(Unserved::Failed(failure)) => Err(failure),
        }
    }

    async fn fetch(&self, claim: &ClaimId, object: &str) -> Result<Fetched, Failure> {
        if let Some(own) = self.own() {
            return own.fetch(claim, object).await;
        }
        let ask = Ask::Fetch(claim.clone(), object.to_owned());
        let (link, Reply::Fetching { bytes }) = self.members.ask(&ask).await? else {
            return Err(wrong_reply());
        };
        let progress = Rc::new(Cell::new(0));
        let content = stream::try_unfold(
            (link, progress.clone()),
            |(mut link, progress)| async move {
                let (Reply::Progress(given), pieces) = link.ask(&Ask::Continue, &[]).await? else {
                    return Err(wrong_reply());
                };
                progress.set(given);
                let part = Bytes::from(pieces.concat());
                Ok((!part.is_empty()).then_some((part, (link, progress))))
            },
        );
        Ok(Fetched {
            content: content.boxed_local(),
            bytes,
            progress,
        })
    }

    async fn compare(&self, holding: &Holding) -> Result<Comparison, Failure> {
        if let Some(own) = self.own() {
            return own.compare(holding).await;
        }
        match self.members.ask(&Ask::Compare(holding.clone())).await? {
            (_, Reply::Backup(backup)) => Ok(Comparison::Current(backup)),
            (_, Reply::Behind(later)) => Ok(Comparison::Behind(later)),
            _ => Err(wrong_reply()),
        }
    }

    async fn confirm(&self, holding: &Holding, backup: &Backup) -> Result<(), Failure> {
        if let Some(own) = self.own() {
            return own.confirm(holding, backup).await;
        }
        let ask = Ask::Confirm(holding.clone(), backup.clone());
        match self.members.ask(&ask).await? {
            (_, Reply::Done) => Ok(()),
            _ => Err(wrong_reply()),
        }
    }

    async fn open(&self, holding: &Holding) -> Result<Repository, Failure> {
        if let Some(own) = self.own() {
            return own.open(holding).await;
        }
        let open = Ask::Open(holding.clone());
        let (link, Reply::Opened { name, password }) = self.members.ask(&open).await? else {
            return Err(wrong_reply());
        };
        let files = Rc::new(RemoteFiles {
            members: self.members.clone(),
            open,
            repository: name.clone(),
            link: Mutex::new(Some(link)),
        });
        Ok(Repository {
            name,
            password,
            files,
        })
    }

    async fn commit(&self, holding: &Holding, new: NewBackup) -> Result<Backup, Failure> {
        if let Some(own) = self.own() {
            return own.commit(holding, new).await;
        }
        // Only the search for a member is repeated: two members must not prune at once.
        let (mut link, _) = self.members.ask(&Ask::Compare(holding.clone())).await?;
        match link.ask(&Ask::Commit(holding.clone(), new), &[]).await? {
            (Reply::Backup(Some(backup)), _) => Ok(backup),
            _ => Err(wrong_reply()),
        }
    }

    async fn note_failure(&self, holding: &Holding, mut failure: Failure) -> Result<(), Failure> {
        if let Some(own) = self.own() {
            return own.note_failure(holding, failure).await;
        }
        let (Failure::Store(text)
        | Failure::Damaged(text)
        | Failure::Refused(text)
        | Failure::Machine(text)) = &mut failure;
        *text = without_middle(std::mem::take(text), CAUSE_BYTES_MAX);
        self.members
            .ask(&Ask::NoteFailure(holding.clone(), failure))
            .await?;
        Ok(())
    }
}

/// The files of a repository. They outlive a connection, and its member.
struct RemoteFiles {
    members: Rc<Members>,
    open: Ask,
    repository: String,
    link: Mutex<Option<Link>>,
}

impl RemoteFiles {
    async fn ask(&self, ask: &Ask, file: &[Bytes]) -> Result<Replied, Failure> {
        let mut kept = self.link.lock().await;
        if let Some(mut link) = kept.take() {
            match link.ask(ask, file).await {
                Ok(replied) => {
                    *kept = Some(link);
                    return Ok(replied);
                }
                Err(Failure::Store(cause)) => {
                    tracing::debug!(cause, "a backup needs a new connection");
                }
                Err(failure) => return Err(failure),
            }
        }
        let work: &Work<'_> = &|mut link| {
            Box::pin(async move {
                let (opened, _) = link.ask(&self.open, &[]).await?;
                if !matches!(opened, Reply::Opened { name, .. } if name == self.repository) {
                    let text =
                        "the claim has got a new repository meanwhile; the next backup goes there";
                    return Err(Failure::Refused(text.to_owned()));
                }
                let replied = link.ask(ask, file).await?;
                Ok((link, replied))
            })
        };
        let (link, replied) = self.members.with_any(work).await?;
        *kept = Some(link);
        Ok(replied)
    }
}

#[async_trait(?Send)]
impl Files for RemoteFiles {
    async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        let (_, pieces) = self.ask(&Ask::List(folder.to_owned()), &[]).await?;
        serde_json::from_slice(&pieces.concat()).map_err(|_| wrong_reply())
    }

    async fn read(&self, name: &str, part: Option<Range<u64>>) -> Result<Option<Bytes>, Failure> {
        match self.ask(&Ask::Read(name.to_owned(), part), &[]).await? {
            (Reply::Done, pieces) => Ok(Some(pieces.concat().into())),
            (Reply::Missing, _) => Ok(None),
            _ => Err(wrong_reply()),
        }
    }

    async fn write(&self, name: &str, pieces: Vec<Bytes>) -> Result<(), Failure> {
        match self.ask(&Ask::Write(name.to_owned()), &pieces).await? {
            (Reply::Done, _) => Ok(()),
            _ => Err(wrong_reply()),
        }
    }

    async fn remove(&self, name: &str) -> Result<(), Failure> {
        Err(Failure::Refused(format!(
            "only a member may remove {name} from a repository"
        )))
    }
}
