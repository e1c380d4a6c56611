//! Tests of intact and damaged encrypted files.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use eyrie_test_support::assert_says;
use futures::{FutureExt, StreamExt, TryStreamExt};
use proptest::prelude::*;
use sha2::Digest;

use super::{Compress, Encoding, Identities, Recipients, keygen, open, ring_file, seal};
use crate::bucket::{Hash, Written};
use crate::limits::SEAL_HEADER_BYTES_MAX;
use crate::{Error, ErrorKind, Result};

struct Key {
    private: Identities,
    public: Recipients,
}

fn key() -> Key {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let public = keygen(&path, "today").unwrap().to_string();
    let private = Identities::parse(&std::fs::read_to_string(path).unwrap()).unwrap();
    Key { private, public: Recipients::parse([public.as_str()]).unwrap() }
}

fn pieces(bytes: &[u8], len: usize) -> impl futures::Stream<Item = Result<Bytes>> + Send + 'static {
    let pieces: Vec<_> = bytes.chunks(len.max(1)).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
    futures::stream::iter(pieces)
}

async fn sealed(plain: &[u8], to: &Recipients, compress: Compress) -> (Encoding, Vec<u8>) {
    let sealed = seal(pieces(plain, 70_001), to, compress, Some(Hash::Sha256)).await.unwrap();
    let wrap = sealed.encoding;
    let digest = sealed.content();
    assert_eq!(digest(), None);
    let stored: Vec<Bytes> = sealed.bytes.try_collect().await.unwrap();
    let Written { len, hash: sha256, .. } = digest().unwrap();
    assert_eq!((len, sha256[..].to_vec()), (plain.len() as u64, sha2::Sha256::digest(plain).to_vec()));
    (wrap, stored.concat())
}

async fn opened(stored: &[u8], wrap: Encoding, keys: &Identities, limit: u64) -> Result<Vec<u8>> {
    let plain = open(pieces(stored, 1_000), wrap, keys, limit).await?;
    Ok(plain.try_collect::<Vec<Bytes>>().await?.concat())
}

/// Incompressible bytes.
fn noise(len: usize) -> Vec<u8> {
    let mut x = 1_u64;
    let step = || {
        x = x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (x >> 56) as u8
    };
    std::iter::repeat_with(step).take(len).collect()
}

#[tokio::test]
async fn every_length_round_trips_in_every_encoding() {
    let key = key();
    for len in [0, 1, 65_535, 65_536, 65_537, 3_000_000] {
        for (to, compress) in [
            (&key.public, Compress::IfItPays),
            (&key.public, Compress::Never),
            (&Recipients::none(), Compress::IfItPays),
            (&Recipients::none(), Compress::Never),
        ] {
            for plain in [vec![b'x'; len], noise(len)] {
                let (wrap, stored) = sealed(&plain, to, compress).await;
                assert_eq!(wrap.age, !to.is_empty());
                if len >= 65_535 {
                    assert_eq!(wrap.zstd, compress == Compress::IfItPays && plain[0] == plain[1], "{len}");
                }
                assert!(opened(&stored, wrap, &key.private, len as u64).await.unwrap() == plain, "{len} {wrap:?}");
            }
        }
    }
}

#[tokio::test]
async fn each_recipient_opens_and_nobody_else() {
    let ops = key();
    let escrow = key();
    let stranger = key();
    let texts = [ops.public.texts(), escrow.public.texts()].concat();
    let both = Recipients::parse(texts.iter().map(String::as_str)).unwrap();
    let (wrap, stored) = sealed(b"secret", &both, Compress::Never).await;
    assert!(!stored.windows(6).any(|part| part == b"secret"));
    for keys in [&ops.private, &escrow.private] {
        assert_eq!(opened(&stored, wrap, keys, 100).await.unwrap(), b"secret");
    }
    for (keys, cause) in [(&stranger.private, "no_key_matches"), (&Identities::default(), "no_key_given")] {
        let error = opened(&stored, wrap, keys, 100).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NoMatchingKey, "{error}");
        assert_says!(error.cause, cause);
    }
}

#[tokio::test]
async fn rings_are_read_once_when_no_key_matches_and_open_each_other() {
    let first = key();
    let second = key();
    let third = key();
    let stranger = key();
    let ring = |old: &Key, new: &Key| ring_file(&old.private.seal_ring(&old.public.texts(), &new.public).unwrap());
    let rings = vec![ring(&first, &second).unwrap(), Bytes::from("damaged"), ring(&second, &third).unwrap()];
    let loads = Arc::new(AtomicU32::new(0));
    let with_rings = |key: &Key| {
        let rings = rings.clone();
        let loads = loads.clone();
        key.private.with_rings(move || {
            loads.fetch_add(1, Relaxed);
            futures::future::ok(rings.clone()).boxed()
        })
    };

    let keys = with_rings(&third);
    for (to, expected_loads) in [(&third, 0), (&first, 1), (&second, 1)] {
        let (encoding, stored) = sealed(b"secret", &to.public, Compress::Never).await;
        assert_eq!(opened(&stored, encoding, &keys, 100).await.unwrap(), b"secret");
        assert_eq!(loads.load(Relaxed), expected_loads);
    }

    let (encoding, stored) = sealed(b"secret", &second.public, Compress::Never).await;
    for other in [&first, &stranger] {
        let error = opened(&stored, encoding, &with_rings(other), 100).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::NoMatchingKey);
    }
}

#[tokio::test]
async fn every_flipped_byte_and_every_cut_is_noticed() {
    let key = key();
    for compress in [Compress::Never, Compress::IfItPays] {
        let (wrap, stored) = sealed(&vec![b'x'; 2_000], &key.public, compress).await;
        for at in 0..stored.len() {
            let mut bad = stored.clone();
            bad[at] ^= 1;
            assert!(opened(&bad, wrap, &key.private, 10_000).await.is_err(), "flip at {at}");
            assert!(opened(&stored[..at], wrap, &key.private, 10_000).await.is_err(), "cut at {at}");
        }
        let longer = [stored.as_slice(), b"x"].concat();
        assert!(opened(&longer, wrap, &key.private, 10_000).await.is_err());
    }
    // Without encryption, zstd's checksum detects the damage.
    let (wrap, stored) = sealed(&vec![b'x'; 2_000], &Recipients::none(), Compress::IfItPays).await;
    for at in 1..stored.len() {
        assert!(opened(&stored[..at], wrap, &key.private, 10_000).await.is_err(), "cut at {at}");
    }
}

#[tokio::test]
async fn a_cut_between_blocks_never_passes_for_the_whole() {
    let key = key();
    let (wrap, stored) = sealed(&noise(300_000), &key.public, Compress::Never).await;
    // An age block has 64 KiB and a tag.
    let header = stored.len() - 300_000 - 5 * 16;
    for blocks in 1..=4 {
        let cut = &stored[..header + blocks * (65_536 + 16)];
        let error = opened(cut, wrap, &key.private, u64::MAX).await.unwrap_err();
        assert!(error.kind == ErrorKind::Undecodable, "{error}");
    }
}

#[tokio::test]
async fn bombs_are_bounded() {
    let key = key();
    let (wrap, stored) = sealed(&vec![0; 50 << 20], &key.public, Compress::IfItPays).await;
    assert!(wrap.zstd && stored.len() < 100_000);
    let error = opened(&stored, wrap, &key.private, 1 << 20).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Undecodable, "{error}");
    assert_says!(error.cause, "larger_than_recorded", 1_048_576);
    // An endless header.
    let mut endless = b"age-encryption.org/v1\n".to_vec();
    while endless.len() < 4 * SEAL_HEADER_BYTES_MAX as usize {
        endless.extend_from_slice(b"-> X25519 AAAA\nAAAA\n");
    }
    let error = opened(&endless, Encoding { zstd: false, age: true }, &key.private, 1).await.unwrap_err();
    assert!(error.kind == ErrorKind::Undecodable, "{error}");
    // A zstd frame header with a window of 2^31 bytes.
    let window = [0x28, 0xB5, 0x2F, 0xFD, 0x00, 0xA8, 0x01, 0x00, 0x00];
    assert!(opened(&window, Encoding { zstd: true, age: false }, &key.private, u64::MAX).await.is_err());
}

#[tokio::test]
async fn the_sources_own_failure_is_reported() {
    let key = key();
    let lost = Error::new(ErrorKind::Unavailable, "the bucket is gone");
    let broken = pieces(&noise(200_000), 50_000).chain(futures::stream::iter([Err(lost.clone())]));
    let sealed_broken = seal(broken, &key.public, Compress::Never, None).await.unwrap();
    let digest = sealed_broken.content();
    let result: Result<Vec<_>> = sealed_broken.bytes.try_collect().await;
    assert_eq!(result.unwrap_err(), lost);
    assert_eq!(digest(), None);
    let (wrap, stored) = sealed(&noise(200_000), &key.public, Compress::Never).await;
    let broken = pieces(&stored[..100_000], 50_000).chain(futures::stream::iter([Err(lost.clone())]));
    let plain = open(broken, wrap, &key.private, u64::MAX).await.unwrap();
    let result: Result<Vec<_>> = plain.try_collect().await;
    assert_eq!(result.unwrap_err(), lost);
}

#[tokio::test]
async fn the_plain_age_crate_opens_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let public = keygen(&path, "today").unwrap().to_string();
    let (_, stored) = sealed(b"hello", &Recipients::parse([public.as_str()]).unwrap(), Compress::Never).await;
    let text = std::fs::read_to_string(&path).unwrap();
    let identity: age::x25519::Identity = text.lines().last().unwrap().parse().unwrap();
    assert_eq!(age::decrypt(&identity, &stored).unwrap(), b"hello");
}

#[test]
fn a_key_file_is_the_owners_and_is_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    let public = keygen(&path, "2026-11-22").unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains(&public.to_string()) && text.contains("2026-11-22"));
    let error = keygen(&path, "later").unwrap_err().to_string();
    assert_says!(error, "key_is_kept");
    assert_says!(error, "choose_another_file");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
    let keys = Identities::parse(&text).unwrap();
    assert_eq!(keys.recipients()[0].to_string(), public.to_string());
    assert!(!format!("{keys:?}").contains("SECRET"));
    // A private key in place of a public one: the message must not contain it.
    let secret = text.lines().last().unwrap();
    let error = Recipients::parse([secret]).unwrap_err().to_string();
    assert_says!(error, "key_is_private");
    assert!(!error.contains(secret), "{error}");
    assert!(Recipients::parse([format!("file:{}", path.display()).as_str()]).is_err());
    assert!(Identities::parse(&secret[..70]).is_err_and(|error| !error.to_string().contains(&secret[..70])));
}

#[test]
fn every_key_in_a_file_of_recipients_counts_and_a_file_without_one_is_refused() {
    let [first, second, third] = [(); 3].map(|()| key().public.texts().remove(0));
    let file = tempfile::NamedTempFile::new().unwrap();
    let name = format!("file:{}", file.path().display());

    std::fs::write(file.path(), format!("# operations\n{second}\n\n# {first}\n  {third}\n")).unwrap();
    let recipients = Recipients::parse([name.as_str(), first.as_str()]).unwrap();
    assert_eq!(recipients.texts(), [second.as_str(), third.as_str(), first.as_str()]);

    std::fs::write(file.path(), format!("# {second}\n")).unwrap();
    assert!(Recipients::parse([name.as_str()]).is_err());
    assert!(Recipients::parse([first.as_str(), name.as_str()]).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn anything_that_claims_to_be_an_envelope_ends(junk in proptest::collection::vec(any::<u8>(), 0..2_000), form in 0..4) {
        let wrap = Encoding { zstd: form & 1 == 1, age: form & 2 == 2 };
        let key = key();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let answer = runtime.block_on(opened(&junk, wrap, &key.private, 10_000));
        prop_assert!(answer.is_err() || !wrap.age);
    }
}
