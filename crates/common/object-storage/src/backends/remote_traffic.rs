//! Counts the requests to GCS and Azure.

use http::{Request, Response};
use opendal::{Buffer, HttpBody, HttpTransport};

use crate::bucket::link::Link;
use crate::bucket::traffic;

/// A transport that counts each request that gets a response.
pub(crate) struct Counting<T> {
    pub(crate) sender: T,
    pub(crate) link: &'static Link,
}

impl<T: HttpTransport> HttpTransport for Counting<T> {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let class = classify(&request);
        let sent_bytes = request.body().len();
        let response = self.sender.fetch(request).await?;
        self.link.count_request(class, sent_bytes);
        // the bytes of objects are counted as they are read
        if class == traffic::Request::Listing {
            let len = response.headers().get("content-length").and_then(|len| len.to_str().ok()?.parse().ok());
            self.link.count_received(len.unwrap_or(0));
        }
        Ok(response)
    }
}

fn classify(request: &Request<Buffer>) -> traffic::Request {
    let method = request.method();
    let uri = request.uri();
    let is_listing = uri.path().ends_with("/o") && uri.path().contains("/storage/v1/b/")
        || uri.query().unwrap_or_default().split('&').any(|pair| pair == "comp=list");
    match method.as_str() {
        "GET" if is_listing => traffic::Request::Listing,
        "GET" | "HEAD" => traffic::Request::Read,
        "DELETE" => traffic::Request::Delete,
        _ => traffic::Request::Write,
    }
}
