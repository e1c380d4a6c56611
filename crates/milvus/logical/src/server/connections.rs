//! Serves HTTP/1 and HTTP/2 on a limited number of connections, and closes those that have no request.

use std::sync::Arc;

use axum::Router;
use eyrie_api::connection::Connection;
use eyrie_api::draining_body::drain_until_stopping;
use eyrie_api::listener::Listener;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::sync::watch;

use crate::limits::{REST_CONNECTIONS_MAX, REST_IDLE_LIMIT};

/// Counts a request as open until it is dropped.
struct OpenRequest(Arc<watch::Sender<usize>>);

/// Serves until `stop` is ready and all open requests are answered.
pub(super) async fn serve(listener: Listener, router: Router, stop: impl Future<Output = ()>) {
    let is_stopping = watch::Sender::new(false);
    let drain = async {
        stop.await;
        is_stopping.send_replace(true);
        is_stopping.closed().await;
    };
    let connect = |stream, _| serve_connection(stream, router.clone(), is_stopping.subscribe());

    tokio::select! {
        never = listener.offer_http2().serve(REST_CONNECTIONS_MAX, connect) => match never {},
        () = drain => {}
    }
}

async fn serve_connection(stream: Box<dyn Connection>, router: Router, mut is_stopping: watch::Receiver<bool>) {
    let (requests, mut open_requests) = watch::channel(0);
    let requests = Arc::new(requests);
    let routes = TowerToHyperService::new(router);
    let ends_draining = is_stopping.clone();
    let service = service_fn(move |request| {
        let open = OpenRequest::begin(requests.clone());
        let response = routes.call(drain_until_stopping(request, &ends_draining));
        async move {
            let response = response.await;
            drop(open);
            response
        }
    });

    let http = auto::Builder::new(TokioExecutor::new());
    let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
    let mut is_closing = false;
    loop {
        // A backup that the client waits for may take hours, so only time without a request counts.
        let is_idle = *open_requests.borrow_and_update() == 0;
        tokio::select! {
            _ = &mut connection => return,
            () = tokio::time::sleep(REST_IDLE_LIMIT), if is_idle => return,
            Ok(()) = open_requests.changed() => {}
            () = async { drop(is_stopping.wait_for(|is| *is).await) }, if !is_closing => {
                connection.as_mut().graceful_shutdown();
                is_closing = true;
            }
        }
    }
}

impl OpenRequest {
    fn begin(requests: Arc<watch::Sender<usize>>) -> Self {
        requests.send_modify(|count| *count += 1);
        Self(requests)
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
