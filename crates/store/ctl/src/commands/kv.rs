//! `get`, `put`, `del`, `compaction`.

use eyrie_api::client::{CallError, Client, Deadline, Repeat};
use eyrie_api::etcdserverpb::kv_client::KvClient;
use eyrie_api::etcdserverpb::{CompactionRequest, RangeRequest, RangeResponse};

use super::endpoint::ask_status;
use super::range;
use crate::context::Context;
use crate::exit::{CommandResult, Failure};
use crate::go::number;
use crate::go::quote::quote;
use crate::screen::{error_line, line};

/// The time to cancel the deletion of a range that was not announced as one.
const RANGE_DELAY: std::time::Duration = std::time::Duration::from_secs(2);

/// `get KEY [END]`
pub(crate) async fn get(mut context: Context) -> CommandResult {
    let request = range::get(&context.parsed)?;
    let mut link = context.connect().await?;
    let reply = if context.parsed.bool("stream") {
        let deadline = link.deadline();
        let reply = stream(&link.client, deadline, request);
        match deadline {
            Some(at) => tokio::time::timeout_at(at, reply).await.unwrap_or(Err(CallError::Deadline(None)))?,
            None => reply.await?,
        }
    } else {
        let reply = link.client.call(link.deadline(), Repeat::Read, request);
        reply.await?
    };
    if context.parsed.bool("count-only") && link.printer.format() != "fields" {
        return Err(Failure::args("--count-only is only for `--write-out=fields`"));
    }
    if context.parsed.bool("print-value-only") {
        if link.printer.format() != "simple" {
            return Err(Failure::args("print-value-only is only for `--write-out=simple`"));
        }
        link.printer.set_value_only();
    }
    link.printer.get(&reply)
}

/// Reads a range as a stream, and joins its parts.
async fn stream(client: &Client, deadline: Deadline, request: RangeRequest) -> Result<RangeResponse, CallError> {
    let channel = client.channel(deadline).await?;
    let mut kv = KvClient::new(channel).max_decoding_message_size(client.reply_bytes_max());
    let mut parts = kv.range_stream(client.request(request)).await?.into_inner();
    let mut reply = RangeResponse::default();
    while let Some(part) = parts.message().await? {
        let part = part.range_response.unwrap_or_default();
        reply.kvs.extend(part.kvs);
        // Only the last part has these.
        (reply.header, reply.more, reply.count) = (part.header, part.more, part.count);
    }
    Ok(reply)
}

/// `put KEY [VALUE]`
pub(crate) async fn put(mut context: Context) -> CommandResult {
    let request = range::put(&context.parsed, std::io::stdin().lock())?;
    let link = context.connect().await?;
    let reply = link.client.call(link.deadline(), Repeat::Write, request).await?;
    link.printer.put(&reply)
}

/// `del KEY [END]`
pub(crate) async fn del(mut context: Context) -> CommandResult {
    let request = range::del(&context.parsed)?;
    if context.parsed.args.len() == 2 && !context.parsed.bool("range") {
        // two words are easily meant as two keys
        let first = quote(&request.key);
        let end = quote(&request.range_end);
        error_line(format!(
            "Warning: ALL keys from {first} up to {end} will be deleted in {} seconds. Press Ctrl-C to cancel; --range skips this delay.",
            RANGE_DELAY.as_secs()
        ));
        tokio::time::sleep(RANGE_DELAY).await;
    }
    let link = context.connect().await?;
    let reply = link.client.call(link.deadline(), Repeat::Write, request).await?;
    link.printer.del(&reply)
}

/// `compaction REVISION`
pub(crate) async fn compaction(mut context: Context) -> CommandResult {
    context.require_args(1, "compaction command needs 1 argument")?;
    // a well-known recipe for a full store reads the current revision with a wrong path, for which jq prints `null`
    let typed = Some(context.parsed.arg(0)).filter(|typed| typed != "null");
    let typed = typed.map(|typed| number::parse_int(&typed, 10)).transpose().map_err(Failure::error)?;
    let physical = context.parsed.bool("physical");
    let link = context.connect().await?;
    let revision = match typed {
        Some(revision) => revision,
        None => {
            error_line("The revision is `null`, so the current revision is used.");
            ask_status(&link.client, link.deadline()).await?.header.map_or(0, |header| header.revision)
        }
    };
    let request = CompactionRequest { revision, physical };
    link.client.call(link.deadline(), Repeat::Write, request).await?;
    line(format!("compacted revision {revision}"));
    Ok(())
}
