//! `kagero folder`: a machine's part in the move of a volume. `kagero remove` runs these steps through ssh.

mod digest;

use std::io::{self, Read, Write};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use futures::{StreamExt, TryStreamExt, stream};
use kagero_client::output::print;
use kagero_interfaces::trees;
use kagero_interfaces::volumes::VolumeStore;
use kagero_peer_port::worker::folders::catalog::ensure_current_on;
use serde_json::json;

use super::real_env::RUN_DIR;

/// `kagero remove` of other releases runs these steps, so they may only be added to.
#[derive(Args, Debug)]
pub(super) struct FolderArgs {
    /// The node's --data-dir
    data_dir: PathBuf,
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Print the disk's capacity and free bytes, as JSON
    Room,
    /// Print whether the folder exists
    Exists { name: String },
    /// Print the bytes that a folder takes; fail unless it has its claim's newest data
    Size { name: String },
    /// Print a digest of all that a move must keep
    Digest { name: String },
    /// Print the packed folder
    Send { name: String },
    /// Make a folder from the output of `send`, in pieces that each begin with their length; an empty one is the last
    Receive {
        name: String,
        digest: String,
        /// The size that the folder may not exceed
        size: Option<u64>,
    },
    /// Give a folder the name under which its node awaits it
    Rename { name: String, to: String },
    /// Remove a folder
    Discard { name: String },
}

impl FolderArgs {
    pub(super) async fn execute(self) -> anyhow::Result<()> {
        let store = VolumeStore::new(RUN_DIR, &self.data_dir);
        match self.step {
            Step::Room => {
                let (disk, _) = store.measure(&[]).await;
                let shown = self.data_dir.display();
                print(json!(disk.with_context(|| format!("cannot read {shown}"))?));
            }
            Step::Exists { name } => print(store.has_folder(&name)),
            Step::Size { name } => {
                ensure!(store.has_folder(&name), "its folder {name} is gone");
                let standing = ensure_current_on(&*store.disk(), &name).await;
                standing.map_err(anyhow::Error::msg)?;
                print(trees::size(&store.mounted_folder(&name).await?));
            }
            Step::Digest { name } => print(digest::of(&store.mounted_folder(&name).await?)?),
            Step::Send { name } => {
                let (mut pieces, mut output) = (store.pack_folder(&name), io::stdout());
                while let Some(piece) = pieces.try_next().await? {
                    output.write_all(&piece)?;
                }
                output.flush()?;
            }
            Step::Receive { name, digest, size } => {
                receive(&store, io::stdin(), &name, &digest, size).await?;
            }
            Step::Rename { name, to } => store.rename_folder(&name, &to).await?,
            Step::Discard { name } => store.remove_folder(&name).await?,
        }
        Ok(())
    }
}

/// Leaves a folder with this digest, or none.
async fn receive(
    store: &VolumeStore,
    mut input: impl Read + 'static,
    name: &str,
    expected: &str,
    size: Option<u64>,
) -> anyhow::Result<()> {
    store.remove_folder(name).await?;
    let pieces = std::iter::from_fn(move || next_piece(&mut input).transpose());
    let pieces = stream::iter(pieces).map_ok(Into::into).boxed_local();
    let path = store.unpack_folder(name, size, pieces).await?;
    let found = digest::of(path.as_ref());
    if !found.as_ref().is_ok_and(|it| it == expected) {
        store.remove_folder(name).await?;
    }
    ensure!(
        found? == expected,
        "the copy differs from the original. Either something still writes to the volume, or this file system cannot keep \
         its extended attributes, ACLs or exact times"
    );
    Ok(())
}

fn next_piece(input: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let mut piece = vec![0; u32::from_be_bytes(length) as usize];
    input.read_exact(&mut piece)?;
    Ok((!piece.is_empty()).then_some(piece))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[actix::test]
    async fn only_a_whole_and_equal_copy_stays() {
        let dir = tempfile::tempdir().unwrap();
        let store = VolumeStore::new(dir.path(), dir.path());
        let path = store.make_folder("old", None).await.unwrap();
        std::fs::write(format!("{path}/table"), "rows").unwrap();
        let digest = digest::of(path.as_ref()).unwrap();
        let pieces: Vec<_> = store.pack_folder("old").try_collect().await.unwrap();
        let packed = pieces.concat();
        let length = u32::try_from(packed.len()).unwrap().to_be_bytes();
        let whole = [&length[..], &packed, &[0; 4]].concat();
        for (input, digest, stays) in [
            (&whole[..], &*digest, true),
            (&whole[..], "another", false),
            (&whole[..whole.len() / 2], &*digest, false),
        ] {
            let input = io::Cursor::new(input.to_vec());
            let result = receive(&store, input, "new", digest, None).await;
            assert_eq!((result.is_ok(), store.has_folder("new")), (stays, stays));
        }
    }
}
