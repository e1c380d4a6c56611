//! Woodpecker against a script that was written from the published format.

use std::io::Write;
use std::path::Path;

use eyrie_milvus_queues::{Message, Queue};
use eyrie_object_storage::bucket::Bucket;

use crate::common::{assert_same, channel, read_all, woodpecker_id, write};
use crate::scripts::python;

/// With two messages in a block, the log has this many. It begins in segment 2, and segment 4 is empty.
const BLOCKS: usize = 9;

/// The messages, and each as a line for the script.
fn sample() -> (Vec<Message>, Vec<String>) {
    let positions =
        [(2, 8), (3, 2), (5, 8)].into_iter().flat_map(|(segment, count)| (0..count).map(move |entry| (segment, entry)));
    let pair = |(segment, entry): (u64, u64)| {
        let repeats = usize::try_from(segment * 20 + entry).unwrap();
        let properties = [("_t".to_owned(), entry.to_string())].into();
        let message = Message { id: woodpecker_id(segment, entry), properties, payload: "abc".repeat(repeats).into() };
        let content = format!(r#""properties": {{"_t": "{entry}"}}, "payload": "{}""#, "YWJj".repeat(repeats));
        (message, format!("{{\"segment\": {segment}, \"entry\": {entry}, {content}}}\n"))
    };
    positions.map(pair).unzip()
}

fn run_script(bucket: &Path, command: &str, input: &[String]) -> String {
    let mut script = python("woodpecker_log.py");
    let (verb, options) = command.split_once(' ').unwrap_or((command, ""));
    let mut child = script.arg(verb).arg(bucket.join("files/wp/1")).args(options.split_whitespace()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.concat().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

fn queue(bucket: &Path) -> Queue {
    crate::common::woodpecker(&Bucket::at(bucket.to_str().unwrap()).unwrap())
}

#[tokio::test]
async fn follower_reads_a_log_that_is_cut_at_each_block() {
    let (all, lines) = sample();
    for options in ["--earlier completed --version 5", "--earlier compacted", "--earlier fenced"] {
        let dir = tempfile::tempdir().unwrap();
        let mut follower = queue(dir.path()).reader();
        assert!(read_all(&mut *follower, &channel(1), &[], 0).await.unwrap().is_empty());

        for blocks in 1..=BLOCKS {
            run_script(dir.path(), &format!("write {options} --blocks {blocks}"), &lines);
            let first = (2 * blocks).saturating_sub(3);
            let new = read_all(&mut *follower, &channel(1), &all[first].id, 1 << 20).await.unwrap();
            assert_same(&new, &all[first..2 * blocks]);
            assert_same(
                &read_all(&mut *queue(dir.path()).reader(), &channel(1), &[], 0).await.unwrap(),
                &all[..2 * blocks],
            );
        }
    }
}

#[tokio::test]
async fn follower_is_overtaken_by_the_end_of_its_segment() {
    let (all, lines) = sample();
    for state in ["fenced-completed", "compacted --version 5", "compacted"] {
        let dir = tempfile::tempdir().unwrap();
        run_script(dir.path(), "write --blocks 3", &lines);
        let mut followers = Vec::new();
        for message in &all[..5] {
            let mut follower = queue(dir.path()).reader();
            follower.read(&channel(1), &message.id, 0).await.unwrap();
            followers.push(follower);
        }

        run_script(dir.path(), &format!("write --last compacted --earlier {state}"), &lines);
        for (follower, last) in followers.iter_mut().zip(1..) {
            assert_same(&read_all(&mut **follower, &channel(1), &all[last].id, 0).await.unwrap(), &all[last..]);
        }
    }
}

#[tokio::test]
async fn script_parses_what_the_writer_wrote() {
    let (all, lines) = sample();
    for range in [0..all.len(), 3..all.len(), 3..5, 7..9, 9..11] {
        let dir = tempfile::tempdir().unwrap();
        write(&queue(dir.path()), &channel(1), &all[range.clone()]).await.unwrap();
        assert_eq!(run_script(dir.path(), "read", &[]), lines[range].concat());
    }
}
