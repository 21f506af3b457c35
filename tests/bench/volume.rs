//! Measures how long it takes to move a volume to another node. The volume is uploaded to an object store, which is a
//! local folder here, and then downloaded again. The volume is encrypted on the way, as in a cluster with a secret.
//!
//! `cargo bench --bench volume -- --dir DIR` writes 1 GB of files in DIR, and removes them. Network time is not
//! included.

#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "it prints its figures, and is outside of the simulation"
)]

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Parser;
use kagero::env::bucket::Bucket;
use kagero::env::clock::SystemClock;
use kagero::env::entropy::Entropy;
use kagero::env::objects::Objects;
use kagero::env::sealed::SealedObjects;
use kagero::env::tcp::Tcp;
use kagero::env::tls::{ServerNames, TlsNetwork};
use kagero::env::volumes::VolumeStore;
use kagero_trust::ClusterSecret;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};

/// Size of a file. Each file is generated in pieces of `PIECE_BYTES`.
const FILE_BYTES: usize = 16 << 20;
const PIECE_BYTES: usize = 16 << 10;

/// Measure how long volumes take to the object store and back.
#[derive(Parser)]
struct Args {
    /// Where to write; twice the size must be free.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Size of the volume in megabytes.
    #[arg(long, default_value_t = 1_000)]
    megabytes: usize,
    /// `cargo bench` adds it.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Writes three kinds of files in equal numbers: incompressible data (like pictures), text, and half-empty database
/// pages.
fn write_files(folder: &Path, bytes: usize) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(1);
    let words: Vec<String> = (0..2_000)
        .map(|_| format!("{:x} ", rng.next_u32()))
        .collect();
    for number in 0..bytes.div_ceil(FILE_BYTES) {
        let mut file = BufWriter::new(File::create(folder.join(format!("{number}.data")))?);
        for _ in 0..FILE_BYTES / PIECE_BYTES {
            let mut piece = vec![0; PIECE_BYTES];
            match number % 3 {
                0 => rng.fill_bytes(&mut piece),
                1 => {
                    let text = std::iter::repeat_with(|| &words[rng.random_range(0..words.len())]);
                    let text = text.flat_map(|word| word.bytes());
                    piece
                        .iter_mut()
                        .zip(text)
                        .for_each(|(byte, letter)| *byte = letter);
                }
                _ => rng.fill_bytes(&mut piece[..PIECE_BYTES / 2]),
            }
            file.write_all(&piece)?;
        }
        file.flush()?;
    }
    Ok(())
}

/// Opens a folder as an object store that encrypts with a new secret.
fn encrypted_store(folder: &Path) -> Result<SealedObjects> {
    let bucket = Bucket::open(&format!("file://{}", folder.canonicalize()?.display()))?;
    let entropy = Entropy::from_system();
    let secret = ClusterSecret::parse(&ClusterSecret::generate(entropy.bytes()))?;
    // `SealedObjects` does the encryption. It gets the secret from a `Network`, so a network is created here. No
    // connection is opened.
    let network = TlsNetwork::new(
        Rc::new(Tcp),
        &secret,
        ServerNames::default(),
        Rc::new(SystemClock::new()),
        entropy.clone(),
    )?;
    let accepts_unencrypted = false;
    Ok(SealedObjects::new(
        Rc::new(bucket),
        Rc::new(network),
        entropy,
        accepts_unencrypted,
    ))
}

async fn measure(args: &Args) -> Result<()> {
    let root = tempfile::tempdir_in(&args.dir)?;
    // The volume folders of two nodes.
    let [source, destination] = ["here", "there"].map(|node| {
        VolumeStore::new(
            root.path().join(node).join("run"),
            root.path().join(node).join("data"),
        )
    });
    let object_store_dir = root.path().join("store");
    fs::create_dir(&object_store_dir)?;
    let object_store = encrypted_store(&object_store_dir)?;
    let folder = source.make_folder("volume", None).await?;
    write_files(folder.as_ref(), args.megabytes * 1_000_000)?;
    println!("{} MB of files", args.megabytes);
    let started_at = Instant::now();
    let uploaded_bytes = object_store
        .upload("volumes/1", source.pack_folder("volume"))
        .await?;
    println!(
        "saved in {:.1} s, as {} MB",
        started_at.elapsed().as_secs_f64(),
        uploaded_bytes / 1_000_000
    );
    let started_at = Instant::now();
    let pieces = object_store
        .download("volumes/1")
        .await?
        .context("the uploaded volume is missing")?;
    destination.unpack_folder("volume", None, pieces).await?;
    println!("fetched in {:.1} s", started_at.elapsed().as_secs_f64());
    Ok(())
}

fn main() -> Result<()> {
    let args = Args::parse();
    actix::System::new().block_on(measure(&args))
}
